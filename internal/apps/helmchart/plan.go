package helmchart

// A step is the next thing to do for a release. Each is at most one Helm command that
// changes the release, so that the plan after a crash continues from what the API shows.
type step string

const (
	stepNone step = ""
	// stepWait waits for another client's Helm command.
	stepWait    step = "wait"
	stepInstall step = "install"
	stepUpgrade step = "upgrade"
	// stepProve watches the rollout of an upgrade that Helm has completed.
	stepProve step = "prove"
	// stepRollback returns to the last good revision. If an obstacle forbids that, it records the obstacle.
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
	// digest identifies the desired documents and values.
	digest string
	// retries limits the attempts after the first, or is noLimit.
	retries int
	// overridesObstacles is set if the document allows every rollback.
	overridesObstacles bool
}

// isExhausted reports whether the goal has failed and is not attempted again. Without a limit, an installation
// is always repeated. An upgrade disturbs running pods, so it is repeated only after a transient failure.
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

// forbidsRollback reports whether an obstacle prevents the rollback of the last revision. An operator who
// restores the last good version of the document has requested the rollback, which overrides the obstacle.
func (g goal) forbidsRollback(h history) bool {
	isUndone := h.lastGood().digest == g.digest
	return h.last().failure.Obstacle != "" && !g.overridesObstacles && !isUndone
}

// An absence describes a release whose document is missing.
type absence struct {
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

	// A release that existed before its document, or is exempt from pruning, is never removed.
	if last.origin != originCreated || last.exempt {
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
	isInProgress := last.status == statusUninstalling || last.isPending()
	switch {
	case len(h) == 0:
		return stepInstall
	case last.status == statusUninstalled:
		return planReturn(last)
	case last.status == statusDeployed:
		return planDeployed(g, h)
	case !isInProgress:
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
		return stepUninstall // the removal was interrupted, and is completed first
	case last.restorable:
		return stepRestore
	default:
		return stepPurge
	}
}

// planDeployed returns the step for a release whose last revision is deployed.
func planDeployed(g goal, h history) step {
	last := h.last()
	hasFailed := last.failure.LastGood > 0
	isCurrent := last.digest == g.digest
	switch {
	case hasFailed && !g.forbidsRollback(h):
		return stepRollback
	case last.failure.Replaces > 0:
		return stepProve // the upgrade is still on trial
	case hasFailed && isCurrent && !last.failure.Unfinished:
		return stepProve // it may yet recover
	case isCurrent, g.isExhausted(h):
		return stepNone
	default:
		return stepUpgrade
	}
}

// planInterrupted returns the step for a release whose last revision was left pending by a Helm process
// that has ended.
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
		return stepRollback // the interruption is recorded as a failure, and no obstacle remains
	case last.digest == g.digest:
		return stepDiscard // the same version is attempted again
	case isDeployed:
		return stepRollback // the document has changed since, so the half-applied version is undone
	case h.wasDeployed() || last.origin != originCreated:
		return stepDiscard // the release has worked or was adopted, so its objects must not be removed
	default:
		return stepClear // the objects are those of a first installation that never finished
	}
}

// planFailed returns the step for a release whose last revision has failed.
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
// that is still desired is repeated instead, if it was only interrupted or its cause is transient.
func needsRollback(g goal, h history) bool {
	last := h.last()
	good := h.lastGood()
	isRollback := last.digest == good.digest
	isDesired := last.digest == g.digest
	switch {
	case good.number == 0 || last.status != statusFailed:
		return false
	case isRollback:
		return last.failure.Passing // a failed rollback is repeated only after a transient error
	case isDesired && last.failure == failure{}:
		return false // no failure is recorded, so the upgrade was only interrupted
	case isDesired && last.failure.Passing:
		return g.isExhausted(h)
	default:
		return true
	}
}
