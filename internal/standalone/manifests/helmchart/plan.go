package helmchart

// A step is the next thing to do for a release. Each is at most one Helm command that
// changes the release, so that the plan after a crash continues from what the API shows.
type step string

const (
	stepNone      step = ""
	stepWait      step = "wait" // for another client's Helm command
	stepInstall   step = "install"
	stepUpgrade   step = "upgrade"
	stepProve     step = "prove"     // watch the rollout of an upgrade that Helm has completed
	stepRollback  step = "rollback"  // to the last good revision, unless there is an obstacle
	stepUninstall step = "uninstall" // and leave the history
	stepClear     step = "clear"     // uninstall what was never deployed, without hooks
	stepRestore   step = "restore"   // an uninstalled release whose document has returned
	stepPurge     step = "purge"     // the history of an uninstalled release
	stepDiscard   step = "discard"   // the record of an interrupted revision, to repeat it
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
	digest string
	// retries limits the attempts after the first, or is noLimit.
	retries int
	// overridesObstacles is set if the document allows every rollback.
	overridesObstacles bool
}

// isExhausted reports whether the goal has failed and is not attempted again. Without a limit, an
// installation is always repeated. An upgrade disturbs what runs, so only a passing failure repeats it.
func (g goal) isExhausted(h history) bool {
	f := h.last().failure
	switch {
	case f.Digest != g.digest:
		return false
	case f.Requested:
		return true
	case g.retries != noLimit:
		return f.Attempts > g.retries
	default:
		return h.wasDeployed() && !f.Passing
	}
}

// forbidsRollback reports whether an obstacle stands. An edit that is undone is a request for the rollback.
func (g goal) forbidsRollback(h history) bool {
	isUndone := h.lastGood().digest == g.digest
	return h.last().failure.Obstacle != "" && !g.overridesObstacles && !isUndone
}

// An absence describes a release whose document is missing.
type absence struct {
	// mayReturn is set during the first minutes.
	mayReturn bool
	// hasDeleteHooks is set if the removal runs hooks, which cannot be undone.
	hasDeleteHooks bool
	// hasInstallHooks is set if a new installation would run hooks that an upgrade does not.
	hasInstallHooks bool
}

// deferral returns why a release goes on running while its document may return, or "".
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
	switch {
	case last.origin != originCreated || last.exempt:
		return stepNone
	case a.deferral(h) != "":
		return stepNone
	case last.status != statusUninstalled || !last.removed:
		return stepUninstall
	case last.restorable && a.mayReturn:
		return stepNone
	default:
		return stepPurge
	}
}

// plan returns the step that brings a release closer to its goal. A pending revision
// is abandoned if it is known that no Helm process works on it.
func plan(g goal, h history, abandoned bool) step {
	last := h.last()
	switch {
	case len(h) == 0:
		return stepInstall
	case last.status == statusUninstalled:
		return planReturn(last)
	case last.status == statusDeployed:
		return planDeployed(g, h)
	case last.status != statusUninstalling && !last.isPending():
		return planFailed(g, h)
	case !abandoned:
		return stepWait
	case last.status == statusUninstalling:
		return stepUninstall
	default:
		return planInterrupted(g, h)
	}
}

// planReturn returns the step for an uninstalled release that has a document.
func planReturn(last revision) step {
	switch {
	case !last.removed:
		return stepUninstall
	case last.restorable:
		return stepRestore
	default:
		return stepPurge
	}
}

func planDeployed(g goal, h history) step {
	last := h.last()
	hasFailed := last.failure.LastGood > 0
	isCurrent := last.digest == g.digest
	switch {
	case hasFailed && !g.forbidsRollback(h):
		return stepRollback
	case last.failure.Replaces > 0:
		return stepProve
	case hasFailed && isCurrent && !last.failure.Unfinished:
		return stepProve // it may yet recover
	case isCurrent, g.isExhausted(h):
		return stepNone
	default:
		return stepUpgrade
	}
}

func planInterrupted(g goal, h history) step {
	last := h.last()
	_, isDeployed := h.lastWith(statusDeployed)
	isRestore := len(h) > 1 && h[len(h)-2].status == statusUninstalled
	switch {
	case g.forbidsRollback(h) && g.isExhausted(h):
		return stepNone
	case g.forbidsRollback(h), isRestore:
		return stepDiscard
	case isDeployed && last.failure.Digest == g.digest:
		return stepRollback
	case last.digest == g.digest:
		return stepDiscard
	case isDeployed:
		return stepRollback
	case h.wasDeployed() || last.origin != originCreated:
		return stepDiscard
	default:
		return stepClear
	}
}

func planFailed(g goal, h history) step {
	last := h.last()
	switch {
	case !g.forbidsRollback(h) && needsRollback(g, h):
		return stepRollback
	case g.isExhausted(h):
		return stepNone
	case h.wasDeployed() || last.origin != originCreated:
		return stepUpgrade
	case last.digest == g.digest:
		return stepInstall // again, so that the hooks of an installation run
	default:
		return stepClear
	}
}

// needsRollback reports whether the last revision, which has failed, is to be rolled back. An upgrade
// that is still desired is repeated instead, if it was only interrupted or its cause may pass.
func needsRollback(g goal, h history) bool {
	last := h.last()
	good := h.lastGood()
	isRollback := last.digest == good.digest
	isDesired := last.digest == g.digest
	switch {
	case good.number == 0 || last.status != statusFailed:
		return false
	case isRollback:
		return last.failure.Passing
	case isDesired && last.failure == failure{}:
		return false
	case isDesired && last.failure.Passing:
		return g.isExhausted(h)
	default:
		return true
	}
}
