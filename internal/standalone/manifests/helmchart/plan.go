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
	stepProve     step = "prove"    // an upgrade that Helm has completed, until it has proved itself
	stepRollback  step = "rollback" // to the last good revision, unless there is an obstacle
	stepUninstall step = "uninstall"
	stepClear     step = "clear"   // uninstall what was never deployed, without hooks
	stepDiscard   step = "discard" // the record of an interrupted revision, to repeat it
)

// A goal is the desired state of a release that has a document.
type goal struct {
	digest string
	// installRetries and upgradeRetries limit the attempts after the first.
	installRetries, upgradeRetries int
	// overridesObstacles is set if the document allows every rollback.
	overridesObstacles bool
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
	_, isDeployed := h.lastWith(statusDeployed)
	_, wasDeployed := h.lastWith(statusDeployed, statusSuperseded)
	pending := strings.HasPrefix(last.status, "pending-")
	retries := g.installRetries
	if wasDeployed {
		retries = g.upgradeRetries
	}
	isCurrent := last.status == statusDeployed && last.digest == g.digest
	hasFailed := last.failure.Digest == g.digest
	isExhausted := hasFailed && (last.failure.Attempts > retries || last.failure.Requested)
	// An edit that is undone is a request for the rollback.
	mustNotRollBack := last.failure.Obstacle != "" && !g.overridesObstacles && h.lastGood().digest != g.digest

	switch {
	case len(h) == 0, last.status == statusUninstalled:
		return stepInstall
	case last.status == statusDeployed && last.failure.LastGood > 0 && !mustNotRollBack:
		return stepRollback
	case last.status == statusDeployed && last.failure.Replaces > 0:
		return stepProve
	case isCurrent:
		return stepNone
	case (pending || last.status == statusUninstalling) && !abandoned:
		return stepWait
	case last.status == statusUninstalling:
		return stepUninstall
	case mustNotRollBack && isExhausted:
		return stepNone
	case mustNotRollBack && pending:
		return stepDiscard
	case mustNotRollBack:
		return stepUpgrade
	case pending && isDeployed && hasFailed:
		return stepRollback
	case pending && last.digest == g.digest:
		return stepDiscard
	case pending && isDeployed:
		return stepRollback
	case pending && wasDeployed, pending && last.origin != originCreated:
		return stepDiscard
	case pending:
		return stepClear
	case isDeployed && needsRollback(g, last, h.lastGood()):
		return stepRollback
	case isExhausted:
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
// the digest of the last good revision.
func needsRollback(g goal, last, good revision) bool {
	interrupted := last.failure == failure{} && last.digest == g.digest
	return last.status == statusFailed && last.digest != good.digest && !interrupted
}
