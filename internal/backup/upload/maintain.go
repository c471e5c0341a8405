package upload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// maintain does the tasks that are due after a run. The check verifies the repository, once a week. The
// retention removes expired restic snapshots, once a day. Both wait for other runs, so they are left to a run
// that is known to be slow.
func (u *job) maintain(ctx context.Context) error {
	if u.Settings.Backups.AppendOnly {
		u.updateStatus(ctx, func(s *offsite.Status) { s.Retention = offsite.Task{} })
	}
	if check, retention := u.dueTasks(); u.hasPassedOver || (!check && !retention) {
		return nil
	}
	return u.withRunLock(ctx, unix.LOCK_EX, func(ctx context.Context) error {
		check, retention := u.dueTasks()
		if check {
			result := u.check(ctx)
			u.done.Checked = u.record(ctx, result, u.checkHint(result), func(s *offsite.Status) *offsite.Task { return &s.Check })
		}
		if retention && u.mayRemove(ctx) {
			const hint = "if the storage permits no deletion, set backups.appendOnly to true"
			u.record(ctx, u.applyRetention(ctx, check), hint, func(s *offsite.Status) *offsite.Task { return &s.Retention })
		}
		return context.Cause(ctx)
	})
}

func (u *job) dueTasks() (check, retention bool) {
	status, now := u.status(), time.Now()
	check = u.Check || (u.isDamaged && !u.Scheduled) || status.Check.IsDue(offsite.Week, now)
	retention = check || u.hasDrafts.Load() || !u.Scheduled || status.Retention.IsDue(offsite.Day, now)
	return check, retention && !u.Settings.Backups.AppendOnly
}

// isPostponed reports whether a task has ended without evidence about the repository, and so remains due.
func isPostponed(ctx context.Context, err error) bool {
	causes := []error{restic.ErrLocked, restic.ErrUnreachable, restic.ErrFull, restic.ErrTrafficLimit, restic.ErrUnknownCA}
	return ctx.Err() != nil || slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// record records the result of a task, unless the task is postponed.
func (u *job) record(ctx context.Context, result error, hint shellword.Remedy, taskOf func(*offsite.Status) *offsite.Task) (recorded bool) {
	if isPostponed(ctx, result) {
		u.Progress.Step(fmt.Sprintf("Warning: postponed to the next backup: %v", cmp.Or(result, ctx.Err())))
		return false
	}
	u.updateStatus(ctx, func(s *offsite.Status) {
		task := taskOf(s)
		if result == nil {
			*task = offsite.Task{Attempted: u.started, Succeeded: u.started}
			return
		}
		task.Attempted = u.started
		task.Failure = offsite.Failure{Message: repository.FailureOf(result, u.Node).Message, Hint: hint}
	})
	return true
}

// mayRemove reports whether the retention may be applied. Nothing is removed from a repository whose check
// has failed.
func (u *job) mayRemove(ctx context.Context) bool {
	return !u.Settings.Backups.AppendOnly && u.status().Check.Failure == offsite.Failure{} && !u.mayBeFallback(ctx)
}

// mayBeFallback reports whether the node may be running with its last good settings. The operator's
// present retention is then unknown.
func (u *job) mayBeFallback(ctx context.Context) bool {
	if !u.Running {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	report, err := control.NewClient(u.Node.ControlSocket()).Report(ctx)
	if err != nil {
		return true
	}
	isFallback := func(p health.Problem) bool { return p.Code == health.SettingsFallback }
	return slices.ContainsFunc(slices.Concat(report.Problems, report.Warnings, report.Silenced), isFallback)
}

// applyRetention removes the node's expired restic snapshots. If prune is set, it also frees the data that only
// those snapshots needed.
func (u *job) applyRetention(ctx context.Context, prune bool) error {
	// The drafts are retained after a failure, because the draft of the claim that has failed spares the next
	// run its upload.
	hasFailures := slices.ContainsFunc(u.status().Parts, func(p offsite.Part) bool { return p.Failure != offsite.Failure{} })
	if err := u.forgetExpired(ctx, !hasFailures || prune); err != nil || !prune {
		return err
	}
	u.Progress.Detail("removing the data that no backup needs")
	return u.withLock(ctx, func() error { return u.restic.Prune(ctx) })
}

// makeRoom applies the retention to storage that is full.
func (u *job) makeRoom(ctx context.Context) error {
	u.Progress.Step("the storage is full: applying the retention")
	if err := u.forgetExpired(ctx, true); err != nil {
		return err
	}
	return u.withLock(ctx, func() error { return u.restic.PruneFull(ctx) })
}

// forgetExpired removes the node's expired restic snapshots, and optionally its drafts; see [claimdata.Draft].
func (u *job) forgetExpired(ctx context.Context, drafts bool) error {
	var policy restic.Policy
	policy.Last, policy.Hourly, policy.Daily, policy.Weekly, policy.Monthly = u.Settings.Backups.Retention.Counts()
	// The states of an earlier store are left alone, because the present store may be its empty successor.
	stateTags := catalog.StateTags(u.Node.ID, string(u.store.UID))
	states, err := u.restic.Expired(ctx, policy, "paths", stateTags)
	if err != nil {
		return err
	}
	data, err := u.restic.Expired(ctx, policy, "paths,tags", catalog.DataTags(u.Node.ID, ""))
	if err != nil {
		return err
	}
	content, err := u.refreshCatalog(ctx)
	if err != nil {
		return err
	}

	remove := content.Removable(u.Node.ID, slices.Concat(states, data), policy.Last)
	if drafts {
		remove = append(remove, content.Drafts(u.Node.ID)...)
	}
	if len(remove) == 0 {
		return nil
	}
	u.Progress.Detail(fmt.Sprintf("removing temporary and expired snapshots: %d", len(remove)))
	return u.withLock(ctx, func() error { return u.restic.Forget(ctx, remove) })
}
