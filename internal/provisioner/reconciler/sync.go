package reconciler

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// errStale is returned when the API is ahead of the cache. It is retried, and
// not reported.
var errStale = errors.New("the PersistentVolume has just changed; try again")

// An outcome is the result of one sync of a path.
type outcome struct {
	report
	err error
	// poll is set if the volume waits for a change that produces no notification.
	poll    bool
	retryAt time.Time
	// verifying is set while a replacement device is being verified.
	verifying bool
}

// A trigger is the reason for a sync.
type trigger struct {
	path string
	at   time.Time           // when the sync became due
	wipe *diskprobe.Identity // the volume whose wipe an operator has requested, if any
}

// sync advances a volume as far as possible and publishes the outcome.
func (r *Reconciler) sync(ctx context.Context, why trigger) outcome {
	path := why.path
	stepCtx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	// The path remains locked until the outcome is published, so that it cannot overwrite a newer
	// outcome.
	unlock, err := r.paths.lock(stepCtx, path, diskprobe.Entry{})
	if err != nil {
		return outcome{err: err}
	}
	defer unlock()

	out := r.syncPath(stepCtx, why)
	if !out.verifying {
		errDrop := r.cfg.Tracker.Drop(stepCtx, verificationID(path))
		if out.err == nil {
			out.err = errDrop
		}
	}
	if ctx.Err() == nil {
		r.publish(path, out)
	}
	return out
}

func (r *Reconciler) syncPath(ctx context.Context, why trigger) outcome {
	path := why.path
	scan := r.cfg.Cache.Scan()
	live, deleted := r.cfg.Cache.PVsAt(path)
	f, ok := r.findClass(scan, path)
	if err := r.syncOverlapping(ctx, scan, path, slices.Concat(live, deleted)); err != nil {
		return failed(lifecycle.Facts{Path: path}, err)
	}
	if !ok {
		r.cfg.Cache.ForgetDeleted(deleted)
		return r.unconfigured(path, live)
	}

	if err := r.checkDirectory(scan, f); err != nil {
		return outcome{report: newReport(f, lifecycle.Step{State: lifecycle.StateFailed, Message: err.Error()}), poll: true}
	}
	f.Entry = r.entry(ctx, scan, f)
	f.ProblemAge = r.observationAge(path, f.Entry)
	f.DueAt = why.at
	f.WipeRequested = why.wipe != nil && why.wipe.Compare(f.Entry.Identity) == diskprobe.Same
	unlock, err := r.storage.lock(ctx, path, f.Entry)
	if err != nil {
		return failed(f, err)
	}
	defer unlock()
	return r.syncLocked(ctx, scan, f, deleted)
}

// syncLocked advances the volume once for each of its PVs, or once if it has none. The caller has
// locked the storage. handled are the deleted PVs that syncOverlapping has seen: if the cache has
// gained another since, the sync must start again.
func (r *Reconciler) syncLocked(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts, handled []*v1.PersistentVolume) outcome {
	live, deleted := r.cfg.Cache.PVsAt(f.Path)
	if len(deleted) != len(handled) {
		return failed(f, errStale)
	}
	if err := r.detachRecords(ctx, f.Path, live, deleted); err != nil {
		return failed(f, err)
	}

	r.cfg.Cache.ForgetDeleted(deleted)
	if err := r.recognize(ctx, scan, f, live); err != nil {
		return failed(f, err)
	}

	owned := r.owned(live)
	if len(owned) == 0 {
		return r.gatherAndAdvance(ctx, scan, func() lifecycle.Facts { return r.factsWithoutPV(ctx, scan, f) })
	}
	// Upstream can create two PVs for one path.
	var out outcome
	for _, pv := range owned {
		gather := func() lifecycle.Facts { return r.factsWithPV(ctx, scan, f, pv) }
		next := r.gatherAndAdvance(ctx, scan, gather)
		// Every PV is advanced, and the first failure is reported.
		if out.err == nil {
			out = next
		}
	}
	out.poll = out.poll || len(owned) > 1 || scan.Entries[f.Path] == nil
	return out
}

// gatherAndAdvance gathers the facts and advances the volume. It first updates the records of data
// that claims of other PVs have left on the volume, and gathers the facts again if it did so.
func (r *Reconciler) gatherAndAdvance(ctx context.Context, scan *volumecache.Scan, gather func() lifecycle.Facts) outcome {
	f := gather()
	changed, err := r.recordForeignClaim(ctx, f)
	if err != nil {
		return failed(f, err)
	}

	// By requesting the wipe, the operator gives up the data that another PV's claim left on the
	// volume.
	givesUpSharedData := f.SharedRetained && f.WipeRequested && len(f.Conflicts) == 0 && f.Unaccounted == ""
	if givesUpSharedData && localpv.Reclaimable(f.PV) && isVolume(&f.Record, &f.Entry) {
		if err := r.deleteObsoleteRecords(ctx, f); err != nil {
			return failed(f, err)
		}
		changed = true
	}
	if changed {
		f = gather()
	}

	f.Claim, err = r.claim(ctx, f)
	if err != nil {
		return failed(f, err)
	}
	return r.advance(ctx, scan, f)
}

// checkDirectory returns an error unless this provisioner has locked the volume's discovery
// directory.
func (r *Reconciler) checkDirectory(scan *volumecache.Scan, f lifecycle.Facts) error {
	err := scan.Failed[f.ClassName]
	if f.ClassName == "" {
		err = r.cfg.Ledger.Acquire(f.Class.MountDir) // the discoverer does not scan it
	}
	if errors.Is(err, fs.ErrNotExist) && len(r.recordsAt(f.Path)) > 0 {
		return nil // the directory existed earlier, so its volumes have vanished
	}
	return err
}

// unconfigured is the outcome for a path that no class covers or ever covered. Its PV may belong to
// a second provisioner with other classes, and is left unchanged.
func (r *Reconciler) unconfigured(path string, live []*v1.PersistentVolume) outcome {
	for _, pv := range r.owned(live) {
		if localpv.Reclaimable(pv) {
			return outcome{report: newReport(lifecycle.Facts{Path: path, PV: pv, ClassName: pv.Spec.StorageClassName}, lifecycle.Step{
				State:   lifecycle.StateReleased,
				Reason:  lifecycle.ReasonFailedDelete,
				Message: fmt.Sprintf("not wiped: no class of storageClassMap has %q in its hostDir", path),
			})}
		}
	}
	return outcome{}
}

// detachRecords updates the records at path whose PVs were deleted.
func (r *Reconciler) detachRecords(ctx context.Context, path string, live, deleted []*v1.PersistentVolume) error {
	for _, rec := range r.recordsAt(path) {
		if rec.PV == "" || slices.ContainsFunc(live, rec.Describes) {
			continue
		}
		var last *v1.PersistentVolume
		if i := slices.IndexFunc(deleted, func(pv *v1.PersistentVolume) bool { return pv.UID == rec.PVUID }); i >= 0 {
			last = deleted[i]
		} else {
			var err error
			last, err = r.confirmGone(ctx, rec)
			if err != nil {
				return err
			}
			// The deletion was not observed, so a claim may have been bound and deleted during the cleaning.
			if err := r.stopCleaning(ctx, rec); err != nil {
				return err
			}
		}
		if _, err := r.save(ctx, rec, rec.Detach(last)); err != nil {
			return err
		}
	}
	return nil
}

// confirmGone returns an error unless the PV of rec, which the cache lacks, is deleted. last is the
// PV's final state, or nil if that is unknown.
func (r *Reconciler) confirmGone(ctx context.Context, rec lifecycle.Record) (last *v1.PersistentVolume, _ error) {
	pv, err := r.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, rec.PV, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("get PersistentVolume %s: %w", rec.PV, err)
	case rec.Describes(pv) && localpv.OnNode(pv, r.cfg.Cache.Node()):
		return nil, r.awaitInCache(ctx, pv)
	case pv.UID == rec.PVUID:
		return pv, r.withdrawFromOldNode(ctx, rec, pv)
	}
	return nil, nil
}

// awaitInCache returns the error for a PV of this node that exists, and that the cache lacks. The
// watch is either behind, or omits the PV because of its labels.
func (r *Reconciler) awaitInCache(ctx context.Context, pv *v1.PersistentVolume) error {
	if !localpv.Hidden(pv, r.cfg.Cache.Node().Name) {
		return errStale
	}
	if err := r.verifyCache(ctx, time.Now()); err != nil {
		return err
	}
	return errStale
}

// advance executes steps until one has to wait.
func (r *Reconciler) advance(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts) outcome {
	reread := false
	for ctx.Err() == nil {
		if f.PV == nil && scan.Entries[f.Path] == nil && !needsTracking(f) {
			return outcome{err: r.stopCleaning(ctx, f.Record)}
		}
		err := r.recordExposure(ctx, f)
		if err != nil {
			return failed(f, err)
		}
		step := lifecycle.Decide(f)
		if err := r.checkNoHiddenPV(ctx, scan, f, step); err != nil {
			return failed(f, err)
		}
		offersOrWipes := step.Action == lifecycle.Create || step.Record.Phase == lifecycle.PhaseWiping
		usesDeviceContent := f.PV == nil && f.Findings != nil && f.Entry.Kind == diskprobe.Block
		if offersOrWipes && usesDeviceContent && !reread {
			// Neither an offer nor a wipe may rest on cached content.
			r.cfg.Inventory.Invalidate(f.Entry)
			reread = true
			step = lifecycle.Step{Action: lifecycle.Probe}
		}
		var c lifecycle.Cleaning
		switch step.Action {
		case lifecycle.Save:
			err = r.saveStep(ctx, &f, step)
		case lifecycle.Probe:
			err = r.probe(ctx, scan, &f)
		case lifecycle.Recheck:
			r.recheck(ctx, &f)
		case lifecycle.ResetRoot:
			err = r.resetRoot(ctx, &f, step)
		case lifecycle.Clean:
			c, err = r.clean(ctx, scan, &f)
			if err == nil && c.Proof == nil {
				return r.awaitCleaning(ctx, f, c)
			}
		case lifecycle.Verify:
			c, err = r.verifyReplacement(ctx, &f)
			if err == nil && c.Proof == nil {
				out := outcome{report: newReport(f, step), retryAt: c.RetryAt, verifying: true}
				out.Progress = c.Progress
				if c.Err != nil {
					out.Reason += fmt.Sprintf(" (the replacement is not blank, or cannot be read: %v)", c.Err)
				}
				return out
			}
		case lifecycle.Create:
			return r.offer(ctx, scan, f, step)
		case lifecycle.Replace:
			return r.replacePV(ctx, scan, f, step)
		case lifecycle.Withdraw, lifecycle.Delete:
			return r.deletePV(ctx, f, step)
		case lifecycle.ReportLoss:
			return r.reportLoss(ctx, f, step)
		case lifecycle.Rest:
			return r.rest(ctx, f, step)
		}
		if err != nil {
			return failed(f, err)
		}
	}
	return failed(f, ctx.Err())
}

// checkNoHiddenPV guards a step that offers the volume, decides to erase it, or advises an operator
// to. It returns an error if the facts may lack a PV that shares the volume's storage, because the
// watch may have omitted it.
//
// The ordinary wipe of a released volume is not checked here. Other PVs only delay that wipe, so it
// suffices that [Reconciler.ConfirmWipe] checks it when it begins.
func (r *Reconciler) checkNoHiddenPV(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts, step lifecycle.Step) error {
	if r.cfg.Node.Standalone {
		return nil // A standalone node's watch has no selector, and its API is in this process.
	}
	decidesOnWipe := step.Action == lifecycle.Save && step.Record.Phase == lifecycle.PhaseWiping && f.Record.Phase != lifecycle.PhaseWiping
	if decidesOnWipe && (f.PV == nil || f.WipeRequested) {
		return r.checkUnshared(ctx, f, f.DueAt)
	}
	// A held volume is polled, and only its first report is worth a scan of all PVs.
	becomesHeld := f.PV == nil && step.State == lifecycle.StateHeld && r.reportedState(f.Path) != lifecycle.StateHeld
	if step.Action != lifecycle.Create && !becomesHeld {
		return nil
	}
	if err := r.verifyCache(ctx, f.DueAt); err != nil {
		return err
	}

	// The verification may have taken seconds, in which the watch may have delivered another PV.
	conflicts, err := r.conflicts(ctx, scan, f)
	if len(conflicts) > len(f.Conflicts) || (err != nil && f.ConflictsErr == nil) {
		return errStale
	}
	return nil
}

func (r *Reconciler) verifyCache(ctx context.Context, since time.Time) error {
	complete, err := r.cfg.VerifyCache(ctx, since)
	if err != nil {
		return fmt.Errorf("look for other PersistentVolumes of this node: %w", err)
	}
	if !complete {
		return errStale
	}
	return nil
}

// saveStep executes a Save step and updates f.
func (r *Reconciler) saveStep(ctx context.Context, f *lifecycle.Facts, step lifecycle.Step) (err error) {
	if step.Confirm {
		pv, err := r.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, f.PV.Name, metav1.GetOptions{})
		hasChanged := err == nil && pv.ResourceVersion != f.PV.ResourceVersion
		if hasChanged || apierrors.IsNotFound(err) {
			return errStale
		}
		if err != nil {
			return fmt.Errorf("get PersistentVolume %s: %w", f.PV.Name, err)
		}
	}
	f.Record, err = r.save(ctx, f.Record, step.Record)
	if err == nil {
		f.History = f.Record
	}
	return err
}

// needsTracking reports whether a volume that has no PV and is not in the scan must still be
// reported: its wipe is due, or it has failed in a configured class. An entry that has been removed
// is not reported; its record remains, in case it returns.
func needsTracking(f lifecycle.Facts) bool {
	if errors.Is(f.Entry.Err, fs.ErrNotExist) {
		return false
	}
	hasFailed := f.Record.Phase != "" && f.Entry.Err != nil && f.ClassName != ""
	return f.Record.Phase == lifecycle.PhaseWiping || hasFailed
}

// save replaces the record old. A cleaning that the change invalidates is stopped first.
func (r *Reconciler) save(ctx context.Context, old, next lifecycle.Record) (lifecycle.Record, error) {
	if !old.SameWipe(next) {
		if err := r.stopCleaning(ctx, old); err != nil {
			return old, err
		}
		next = next.WithoutProgress()
	}
	return r.cfg.Ledger.Save(next)
}

// rest executes a Rest step: it patches the PV, and schedules the next sync if no notification would
// cause one.
func (r *Reconciler) rest(ctx context.Context, f lifecycle.Facts, step lifecycle.Step) outcome {
	// A problem stops a running wipe. A timeout does not, because a disk may be slow to respond while
	// it is being wiped.
	hasProblem := step.Reason != "" || f.Entry.Err != nil
	if hasProblem && !errors.Is(f.Entry.Err, diskprobe.ErrTimeout) {
		if err := r.stopCleaning(ctx, f.Record); err != nil {
			return failed(f, err)
		}
		// The part that is already wiped may be written to before the wipe resumes. Without a PV or an
		// entry, this worker does not own the record: the volume may have moved to another path.
		if f.PV != nil || f.Entry.Err == nil {
			if err := r.saveCheckpoint(&f, cleaner.Checkpoint{}); err != nil {
				return failed(f, err)
			}
		}
	}

	dependsOnContent := f.PV == nil && f.Findings != nil
	out := outcome{report: newReport(f, step)}
	out.err = r.patch(ctx, f, step)
	out.poll = step.Poll || dependsOnContent || len(f.Conflicts) > 0 || r.differsFromScan(f)
	if step.RetryAfter > 0 {
		out.retryAt = time.Now().Add(step.RetryAfter)
	}
	if (step.Policy != "" || len(f.LabelChanges) > 0) && !f.PatchDenied && r.patchDenied.Load() {
		// The patch has just been denied. Decide chooses another step once it knows that.
		out.poll = true
	}
	return out
}

// differsFromScan reports whether the entry is in another state than the last scan found. If the scans
// have missed that state, they will not report its end either, so the caller must poll.
func (r *Reconciler) differsFromScan(f lifecycle.Facts) bool {
	scanned := r.cfg.Cache.Scan().Entries[f.Path]
	if scanned == nil {
		return false
	}
	scanFailed := scanned.Err != nil
	entryFailed := f.Entry.Err != nil
	return scanned.Identity != f.Entry.Identity || scanFailed != entryFailed
}

func failed(f lifecycle.Facts, err error) outcome {
	step := lifecycle.Step{State: lifecycle.StateFailed, Reason: lifecycle.ReasonFailed, Message: err.Error()}
	if f.PV != nil && localpv.Reclaimable(f.PV) {
		step.Reason = lifecycle.ReasonFailedDelete
	}
	return outcome{report: newReport(f, step), err: err}
}
