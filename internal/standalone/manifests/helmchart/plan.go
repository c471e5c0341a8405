package helmchart

import "strings"

// A step is the next thing to do for a release. Each is at most one Helm command,
// so that the plan after a crash continues from what the API shows.
type step string

const (
	stepNone      step = ""
	stepWait      step = "wait" // for another client's Helm command
	stepInstall   step = "install"
	stepUpgrade   step = "upgrade"
	stepRollback  step = "rollback" // to the deployed revision
	stepUninstall step = "uninstall"
	stepClear     step = "clear"   // uninstall what was never deployed, without hooks
	stepDiscard   step = "discard" // the record of an interrupted revision, to repeat it
)

// A goal is the desired state of a release that has a document.
type goal struct {
	digest string
	// installRetries and upgradeRetries limit the attempts after the first.
	installRetries, upgradeRetries int
}

// planRemoval returns the step for a release that has no document.
func planRemoval(h history) step {
	if last := h.last(); last.origin == originCreated && !last.exempt {
		return stepUninstall
	}
	return stepNone
}

// plan returns the step that brings a release closer to its goal. A pending revision
// is abandoned if it is known that no Helm process works on it.
func plan(g goal, h history, abandoned bool) step {
	last := h.last()
	deployed, isDeployed := h.lastWith(statusDeployed)
	_, wasDeployed := h.lastWith(statusDeployed, statusSuperseded)
	pending := strings.HasPrefix(last.status, "pending-")
	retries := g.installRetries
	if wasDeployed {
		retries = g.upgradeRetries
	}

	switch {
	case len(h) == 0, last.status == statusUninstalled:
		return stepInstall
	case last.status == statusDeployed && last.digest == g.digest:
		return stepNone
	case (pending || last.status == statusUninstalling) && !abandoned:
		return stepWait
	case last.status == statusUninstalling:
		return stepUninstall
	case pending && last.digest == g.digest:
		return stepDiscard
	case pending && isDeployed:
		return stepRollback
	case pending && wasDeployed, pending && last.origin != originCreated:
		return stepDiscard
	case pending:
		return stepClear
	case isDeployed && needsRollback(g, last, deployed):
		return stepRollback
	case last.failure.Digest == g.digest && last.failure.Attempts > retries:
		return stepNone
	case wasDeployed || last.origin != originCreated:
		return stepUpgrade
	case last.digest == g.digest:
		return stepInstall // again, so that the hooks of an installation run
	default:
		return stepClear
	}
}

// needsRollback reports whether the last revision is a failed upgrade. One that was
// only interrupted, and is still desired, is repeated instead. A failed rollback has
// the digest of the deployed revision.
func needsRollback(g goal, last, deployed revision) bool {
	interrupted := last.failure == failure{} && last.digest == g.digest
	return last.status == statusFailed && last.digest != deployed.digest && !interrupted
}
