package helmchart

import (
	"slices"
)

// A step is the next thing to do for a release. Each is at most one Helm command that
// changes the release, so that the plan after a crash continues from what the API shows.
type step string

const (
	stepNone step = ""
	// stepWait waits for another client's Helm command.
	stepWait    step = "wait"
	stepInstall step = "install"
	stepUpgrade step = "upgrade"
	// stepRollback returns to an earlier revision.
	stepRollback step = "rollback"
	// stepUninstall deletes the objects of a release, and leaves its history.
	stepUninstall step = "uninstall"
	// stepClear uninstalls a release that was never deployed, and runs no hooks.
	stepClear step = "clear"
	// stepRestore restores an uninstalled release whose document has returned.
	stepRestore step = "restore"
	// stepPurge deletes the history of an uninstalled release.
	stepPurge step = "purge"
	// stepDiscard deletes the record of an interrupted revision, so that its command can be repeated.
	stepDiscard step = "discard"
)

// noun names a step in messages.
func (s step) noun() string {
	switch s {
	case stepInstall, stepRestore:
		return "installation"
	case stepUninstall, stepClear, stepPurge:
		return "removal"
	default:
		return string(s)
	}
}

// noLimit is the retry limit of a document that sets none.
const noLimit = -1

// A goal is the desired state of a release that has a document.
type goal struct {
	Goal
	// retries limits the attempts after the first, or is noLimit.
	retries int
}

func (g goal) isReached(h history) bool {
	last := h.last()
	return last.status == statusDeployed && last.digest == g.Digest && !last.failure.Unfinished && !last.failure.Drifted
}

// target returns the number of the revision to return to, or 0 if the goal needs an upgrade.
func (g goal) target(h history) int {
	if last := h.last(); last.failure.Drifted && last.digest == g.Digest {
		return last.number
	}
	for _, r := range slices.Backward(h) {
		if g.Restore && r.digest == g.Digest && (r.status == statusDeployed || r.status == statusSuperseded) {
			return r.number
		}
	}
	return 0
}

// isExhausted reports whether the goal has failed and is not attempted again. Without a limit, the installation
// of a new application is always repeated. Any other change disturbs running pods, so it is repeated only after
// a transient failure.
func (g goal) isExhausted(h history) bool {
	f := h.last().failure
	switch {
	case f.Digest != g.Digest || h.last().status != statusFailed:
		return false
	case g.retries != noLimit && !g.Restore:
		return f.Attempts > g.retries
	default:
		return (h.wasDeployed() || g.Watched) && !f.Passing
	}
}

// An absence describes a release whose document is missing.
type absence struct {
	// mark is the mark that the release has if this node has installed it under its name.
	mark string
	// mayReturn is set until the document has been missing for returnWindow.
	mayReturn bool
	// hasDeleteHooks is set if the removal runs hooks, which cannot be undone.
	hasDeleteHooks bool
	// hasInstallHooks is set if a new installation would run hooks that an upgrade does not.
	hasInstallHooks bool
}

// deferral returns why the removal of a release waits in case its document returns, or "" if it does not wait.
func (a absence) deferral(h history) string {
	status := h.last().status
	hasBegun := status == statusUninstalling || status == statusUninstalled
	switch {
	case !a.mayReturn || hasBegun || !h.wasDeployed():
		return ""
	case a.hasDeleteHooks:
		return "its delete hooks cannot be undone"
	case a.hasInstallHooks && status != statusDeployed: // only a deployed revision can be restored
		return "its last upgrade has not succeeded, and a new installation would repeat its install hooks"
	default:
		return ""
	}
}

// planRemoval returns the step for a release that has no document.
func planRemoval(h history, a absence) step {
	last := h.last()

	// A release that existed before its document, is exempt from pruning or is a copy is never removed.
	isCopy := last.mark != "" && last.mark != a.mark
	if last.origin != originCreated || last.exempt || isCopy {
		return stepNone
	}
	if a.deferral(h) != "" {
		return stepNone
	}

	// Helm marks a release as uninstalled before the Jobs of its hooks have been deleted.
	isUninstalled := last.status == statusUninstalled && last.removed
	if !isUninstalled {
		return stepUninstall
	}

	// The history is needed for as long as a returning document could restore the release from it.
	if last.restorable && a.mayReturn {
		return stepNone
	}
	return stepPurge
}

// plan returns the step that brings a release closer to its goal. abandoned is set if it is known that
// no Helm process is working on the last revision.
func plan(g goal, h history, abandoned bool) step {
	last := h.last()
	restoring := len(h) > 1 && h[len(h)-2].status == statusUninstalled

	switch {
	case g.Frozen, g.isReached(h), g.isExhausted(h):
		return stepNone
	case len(h) == 0:
		return stepInstall
	case last.status == statusUninstalled:
		return planReturn(g, last)
	case !abandoned && (last.isPending() || last.status == statusUninstalling):
		return stepWait
	case last.status == statusUninstalling:
		return stepUninstall
	case last.isPending() && (last.digest == g.Digest || restoring):
		return stepDiscard // the same command is repeated
	case g.target(h) > 0:
		return stepRollback
	case h.wasDeployed():
		return stepUpgrade
	default:
		return planUnfinishedInstallation(g, last)
	}
}

// planUnfinishedInstallation returns the step for a release that has never been deployed.
func planUnfinishedInstallation(g goal, last revision) step {
	switch {
	case last.origin != originCreated && last.isPending():
		return stepDiscard
	case last.origin != originCreated:
		return stepUpgrade // the release was adopted, so its objects must not be removed
	case last.digest == g.Digest:
		return stepInstall // again, so that the hooks of an installation run
	default:
		return stepClear
	}
}

// planReturn returns the step for an uninstalled release that has a document. Restoring the removed version
// retains its generated passwords, also if an upgrade follows.
func planReturn(g goal, last revision) step {
	switch {
	case !last.removed:
		return stepUninstall // the removal was interrupted, and is completed first
	case last.restorable && (last.digest == g.Digest || !slices.Contains(g.Rejected, last.digest)):
		return stepRestore
	default:
		return stepPurge
	}
}
