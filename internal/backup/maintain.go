package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// checkPercent is the share of the repository's data that each check reads.
const checkPercent = 5

// maintain does the tasks that are due after a run. The check verifies the repository, once a week. The
// retention removes expired snapshots, once a day. Nothing is removed from a repository whose check has
// failed.
func (u *upload) maintain(ctx context.Context) {
	status := &u.done.Status
	hasFailed := status.Check.Failure != offsite.Failure{}
	isManualRetry := hasFailed && !u.Scheduled
	isCheckDue := u.Check || isManualRetry || status.Check.IsDue(offsite.Week, u.started)
	if isCheckDue {
		hint := fmt.Sprintf(`run "%s restic check --read-data", which names the repair; no backup expires until a check has passed`, u.in.Command())
		u.attempt(ctx, &status.Check, u.check, hint)
	}

	if u.config.Backups.AppendOnly {
		status.Retention = offsite.Task{}
		return
	}
	isRetentionDue := isCheckDue || u.hasDrafts || !u.Scheduled || status.Retention.IsDue(offsite.Day, u.started)
	isIntact := status.Check.Failure == offsite.Failure{}
	if isRetentionDue && isIntact && !u.mayBeFallback(ctx) {
		retain := func(ctx context.Context) error { return u.applyRetention(ctx, isCheckDue) }
		u.attempt(ctx, &status.Retention, retain, "if the storage permits no deletion, set backups.appendOnly to true")
	}
}

// attempt does a task and records its result. A task that finds the repository in use remains due.
func (u *upload) attempt(ctx context.Context, task *offsite.Task, do func(context.Context) error, hint string) {
	err := do(ctx)
	switch {
	case ctx.Err() != nil:
		// An interrupted task remains due.
	case errors.Is(err, restic.ErrLocked), errors.Is(err, restic.ErrUnreachable):
		u.Progress.Step(fmt.Sprintf("Warning: postponed to the next backup: %v", err))
	case err != nil:
		task.Attempted = u.started
		task.Failure = FailureOf(err, u.in)
		if !errors.Is(err, restic.ErrFull) {
			task.Failure.Hint = hint
		}
	default:
		*task = offsite.Task{Attempted: u.started, Succeeded: u.started}
	}
}

// mayBeFallback reports whether the node may be running with its last good settings. The operator's
// present retention is then unknown.
func (u *upload) mayBeFallback(ctx context.Context) bool {
	if !u.running {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	report, err := control.NewClient(u.in.ControlSocket()).Report(ctx)
	if err != nil {
		return true
	}
	isFallback := func(p health.Problem) bool { return p.Code == health.SettingsFallback }
	return slices.ContainsFunc(slices.Concat(report.Problems, report.Warnings, report.Silenced), isFallback)
}

// check verifies the repository and a part of its data, and that the newest state can be restored.
func (u *upload) check(ctx context.Context) (err error) {
	u.Progress.Step(fmt.Sprintf("checking the repository, and reading %d%% of its data", checkPercent))
	err = u.withLock(ctx, func() error { return u.restic.Check(ctx, checkPercent) })
	isPostponed := ctx.Err() != nil || errors.Is(err, restic.ErrLocked) || errors.Is(err, restic.ErrUnreachable)
	isDamaged := err != nil && !isPostponed
	if isDamaged {
		// Without its work directory the next run reads all files, and stores again what a repair has dropped.
		return errors.Join(err, claimdata.CleanWorkDir(u.workDir, nil))
	}
	if err != nil {
		return err
	}

	u.Progress.Step("restoring the node's state into a scratch directory")
	u.catalog, err = readCatalog(ctx, u.restic)
	if err != nil {
		return err
	}
	runs := u.catalog.Runs(u.in.ID)
	if len(runs) == 0 {
		return errors.New("the repository does not list the backup that was just stored")
	}
	latest := runs[0]
	for _, p := range latest.Parts {
		if !u.catalog.Has(p.Snapshot) {
			return fmt.Errorf("the repository lacks the snapshot %s of %s", p.Snapshot, p.Name)
		}
	}
	return withState(ctx, u.restic, latest, u.tmpDir, func(source Source) error {
		return rehearseRestore(ctx, source, filepath.Join(u.tmpDir, "backup-check"))
	})
}

// rehearseRestore proves that a state can be restored. It unpacks the state into dir, builds its store
// there, and removes dir.
func rehearseRestore(ctx context.Context, source Source, dir string) (err error) {
	if err := filetree.Remove(dir); err != nil { // A run that was killed may have left the directory.
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, filetree.Remove(dir)) }()

	backup, err := source.open()
	if err != nil {
		return err
	}
	defer backup.close()
	if err := backup.extractFiles(dir); err != nil {
		return err
	}
	if err := backup.finish(); err != nil {
		return err
	}

	store := filepath.Join(dir, backupStore)
	if _, err := readStore(store); err != nil {
		return err
	}
	return etcdstore.Restore(ctx, filepath.Join(dir, "etcd"), store, time.Now(), slog.New(slog.DiscardHandler))
}

// applyRetention removes the node's expired snapshots and its drafts (see [claimdata.Draft]). If prune is
// set, it also frees the data that only those snapshots needed.
func (u *upload) applyRetention(ctx context.Context, prune bool) (err error) {
	var policy restic.Policy
	policy.Last, policy.Hourly, policy.Daily, policy.Weekly, policy.Monthly = u.config.Backups.Retention.Counts()
	// The states of an earlier store are left alone, because the present store may be its empty successor.
	stateTags := catalog.StateTags(u.in.ID, string(u.state.index.StoreUID))
	states, err := u.restic.Expired(ctx, policy, "paths", stateTags)
	if err != nil {
		return err
	}
	data, err := u.restic.Expired(ctx, policy, "paths,tags", catalog.DataTags(u.in.ID, ""))
	if err != nil {
		return err
	}
	u.catalog, err = readCatalog(ctx, u.restic)
	if err != nil {
		return err
	}

	remove := u.catalog.Removable(u.in.ID, slices.Concat(states, data), policy.Last)
	// The drafts are retained after a failure, because the draft of the claim that has failed spares the next
	// run its upload.
	hasFailures := slices.ContainsFunc(u.parts, func(p offsite.Part) bool { return p.Failure != offsite.Failure{} })
	if !hasFailures || prune {
		remove = append(remove, u.catalog.Drafts(u.in.ID)...)
	}
	if len(remove) > 0 {
		u.Progress.Step(fmt.Sprintf("removing %d snapshots that have expired or were drafts", len(remove)))
		if err := u.withLock(ctx, func() error { return u.restic.Forget(ctx, remove) }); err != nil {
			return err
		}
	}

	if !prune {
		return nil
	}
	u.Progress.Step("removing the data that no backup needs")
	return u.withLock(ctx, func() error { return u.restic.Prune(ctx) })
}
