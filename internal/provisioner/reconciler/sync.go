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
}

// sync advances the volume at path as far as possible and publishes the outcome. wipe, if not nil,
// identifies a volume whose wipe an operator has requested.
func (r *Reconciler) sync(ctx context.Context, path string, wipe *diskprobe.Identity) outcome {
	publish := func(out outcome) outcome {
		if ctx.Err() == nil {
			r.publish(path, out)
		}
		return out
	}
	stepCtx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	scan := r.cfg.Cache.Scan()
	f, ok := r.locate(scan, path)
	if !ok {
		return publish(r.unconfigured(path))
	}
	if err := r.checkDirectory(scan, f); err != nil {
		return publish(outcome{report: newReport(f, lifecycle.Step{State: lifecycle.StateFailed, Message: err.Error()}), poll: true})
	}
	f.Entry = r.entry(stepCtx, scan, f)
	f.WipeRequested = wipe != nil && wipe.Compare(f.Entry.Identity) == diskprobe.Same

	unlock, err := r.locks.lock(stepCtx, path, f.Entry)
	if err != nil {
		return publish(failed(f, err))
	}
	defer unlock() // once it is published, or the outcome of the next look could be overwritten
	return publish(r.syncLocked(stepCtx, path, scan, f))
}

func (r *Reconciler) syncLocked(ctx context.Context, path string, scan *volumecache.Scan, f lifecycle.Facts) outcome {
	live, deleted := r.cfg.Cache.PVsAt(path)
	if err := r.detachRecords(ctx, path, live, deleted); err != nil {
		return failed(f, err)
	}
	r.cfg.Cache.ForgetDeleted(deleted)

	owned := r.owned(live)
	if len(owned) == 0 {
		if err := r.recordForeignClaim(ctx, f, live); err != nil {
			return failed(f, err)
		}
		return r.advance(ctx, scan, r.factsWithoutPV(scan, f))
	}
	// Upstream can create two PVs for one path.
	var out outcome
	for _, pv := range owned {
		if next := r.advance(ctx, scan, r.factsWithPV(scan, f, pv)); out.err == nil {
			out = next
		}
	}
	out.poll = out.poll || len(owned) > 1 || scan.Entries[path] == nil
	return out
}

// checkDirectory returns an error unless this provisioner holds the lock of the volume's discovery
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
func (r *Reconciler) unconfigured(path string) outcome {
	live, deleted := r.cfg.Cache.PVsAt(path)
	r.cfg.Cache.ForgetDeleted(deleted)
	for _, pv := range r.owned(live) {
		if localpv.Reclaimable(pv) {
			return outcome{report: newReport(lifecycle.Facts{Path: path, PV: pv, ClassName: pv.Spec.StorageClassName}, lifecycle.Step{
				State: lifecycle.StateReleased, Reason: lifecycle.ReasonFailedDelete,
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
		} else if err := r.confirmGone(ctx, rec); err != nil {
			return err
		} else if err := r.stopCleaning(ctx, rec); err != nil { // a claim may have been bound and deleted during the cleaning
			return err
		}
		if _, err := r.save(ctx, rec, rec.Detach(last)); err != nil {
			return err
		}
	}
	return nil
}

func (r *Reconciler) confirmGone(ctx context.Context, rec lifecycle.Record) error {
	pv, err := r.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, rec.PV, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil
	case err != nil:
		return fmt.Errorf("get PersistentVolume %s: %w", rec.PV, err)
	case rec.Describes(pv) && localpv.OnNode(pv, r.cfg.Cache.Node()):
		return errStale
	case pv.UID == rec.PVUID:
		return fmt.Errorf("its PersistentVolume %s was created for another node name; delete that to free the volume", pv.Name)
	}
	return nil
}

// advance executes steps until one has to wait.
func (r *Reconciler) advance(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts) outcome {
	for ctx.Err() == nil {
		if f.PV == nil && scan.Entries[f.Path] == nil && !needsTracking(f) {
			return outcome{}
		}
		err := r.recordExposure(f)
		if err != nil {
			return failed(f, err)
		}
		switch step := lifecycle.Decide(f); step.Action {
		case lifecycle.Save:
			f.Record, err = r.save(ctx, f.Record, step.Record)
		case lifecycle.Probe:
			err = r.probe(ctx, scan, &f)
		case lifecycle.Clean:
			var c lifecycle.Cleaning
			if c, err = r.clean(ctx, scan, &f); err == nil && c.Proof == nil {
				return r.awaitCleaning(ctx, f, c)
			}
		case lifecycle.Create:
			return r.offer(ctx, scan, f, step)
		case lifecycle.Withdraw, lifecycle.Delete:
			return r.remove(ctx, f, step)
		case lifecycle.Rest:
			return r.rest(ctx, f, step)
		}
		if err != nil {
			return failed(f, err)
		}
	}
	return failed(f, ctx.Err())
}

// recordExposure marks the volume at the path of a claimed PV as used, if it is not
// that PV's own.
func (r *Reconciler) recordExposure(f lifecycle.Facts) error {
	if f.PV == nil || !lifecycle.Exposed(f) {
		return nil
	}
	return r.recordUse(f, f.Record.Retain)
}

// recordForeignClaim marks the volume as used if a claim has it through one of pvs,
// which somebody else has made. When that PV goes, its data is not ours to wipe or offer.
func (r *Reconciler) recordForeignClaim(ctx context.Context, f lifecycle.Facts, pvs []*v1.PersistentVolume) error {
	claimed := func(pv *v1.PersistentVolume) bool { return localpv.ClaimUID(pv) != "" }
	if f.Entry.Err != nil || !slices.ContainsFunc(pvs, claimed) {
		return nil
	}
	for _, rec := range r.recordsAt(f.Path) {
		if rec.Phase == lifecycle.PhaseWiping && isVolume(&rec, &f.Entry) { // the PV was created to rescue the data
			used := rec
			used.Phase, used.Retain = lifecycle.PhaseUsed, true
			if _, err := r.save(ctx, rec, used); err != nil {
				return err
			}
		}
	}
	return r.recordUse(f, true)
}

// recordUse records that f.Entry may hold a claim's data. It adds a record, because another worker
// may be writing the volume's existing one.
func (r *Reconciler) recordUse(f lifecycle.Facts, retain bool) error {
	known := r.cfg.Ledger.Select(func(rec *lifecycle.Record) bool { return isVolume(rec, &f.Entry) })
	if slices.ContainsFunc(known, func(rec lifecycle.Record) bool {
		return rec.PV == "" && rec.Phase == lifecycle.PhaseUsed && (rec.Retain || !retain)
	}) {
		return nil
	}
	_, err := r.cfg.Ledger.Save(lifecycle.Record{
		Phase: lifecycle.PhaseUsed, Identity: f.Entry.Identity, Path: f.Path, Class: f.Class,
		Retain: retain || len(known) == 0, // an unknown volume may hold other data, which must not be destroyed
	})
	if err != nil {
		return err
	}
	for _, rec := range known {
		r.cfg.Cache.Touch(rec.Path)
	}
	return nil
}

// needsTracking reports whether a volume that has no PV and is not in the scan must still be
// reported: its wipe is due, or it has vanished from a configured class.
func needsTracking(f lifecycle.Facts) bool {
	return f.Record.Phase == lifecycle.PhaseWiping || f.Record.Phase != "" && f.Entry.Err != nil && f.ClassName != ""
}

// save replaces the record old. A cleaning that the change invalidates is stopped first.
func (r *Reconciler) save(ctx context.Context, old, next lifecycle.Record) (lifecycle.Record, error) {
	if !old.SameWipe(next) {
		if err := r.stopCleaning(ctx, old); err != nil {
			return old, err
		}
		next.Job = ""
	}
	return r.cfg.Ledger.Save(next)
}

func (r *Reconciler) rest(ctx context.Context, f lifecycle.Facts, step lifecycle.Step) outcome {
	// A disk may be slow to respond because it is being wiped.
	if (step.Reason != "" || f.Entry.Err != nil) && !errors.Is(f.Entry.Err, diskprobe.ErrTimeout) {
		if err := r.stopCleaning(ctx, f.Record); err != nil {
			return failed(f, err)
		}
	}
	return outcome{
		report: newReport(f, step),
		err:    r.patch(ctx, f, step),
		poll:   f.Findings != nil || len(f.Conflicts) > 0 || r.differsFromScan(f),
	}
}

// differsFromScan reports whether the entry was observed in a state that the scans missed, in which
// case they would not report the end of that state either.
func (r *Reconciler) differsFromScan(f lifecycle.Facts) bool {
	scanned := r.cfg.Cache.Scan().Entries[f.Path]
	return scanned != nil && (scanned.Identity != f.Entry.Identity || (scanned.Err == nil) != (f.Entry.Err == nil))
}

func failed(f lifecycle.Facts, err error) outcome {
	step := lifecycle.Step{State: lifecycle.StateFailed, Reason: lifecycle.ReasonFailed, Message: err.Error()}
	if f.PV != nil && localpv.Reclaimable(f.PV) {
		step.Reason = lifecycle.ReasonFailedDelete
	}
	return outcome{report: newReport(f, step), err: err}
}
