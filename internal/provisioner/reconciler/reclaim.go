package reconciler

import (
	"context"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// clean ensures that the volume is being cleaned. After a successful cleaning it records the proof
// and updates f.
func (r *Reconciler) clean(ctx context.Context, scan *volumecache.Scan, f *lifecycle.Facts) (c lifecycle.Cleaning, err error) {
	job := r.jobName(scan, *f)
	if err := r.saveDirtyDigest(ctx, f, job); err != nil {
		return c, err
	}
	if job != f.Record.Job {
		if err := r.stopCleaning(ctx, f.Record); err != nil {
			return c, err
		}
		f.Record.Job = job
		f.Record, err = r.cfg.Ledger.Save(f.Record)
		if err != nil {
			return c, err
		}
	}

	c = r.cfg.Tracker.Ensure(lifecycle.Task{Record: f.Record, Entry: f.Entry, PV: f.PV})
	if c.Proof == nil {
		switch {
		case c.Err != nil:
			err = r.saveCheckpoint(f, cleaner.Checkpoint{})
		case c.Checkpoint != nil:
			err = r.saveCheckpoint(f, *c.Checkpoint)
		}
		return c, err
	}

	// The result is persisted first, and only then dropped from the tracker.
	f.Record, err = r.cfg.Ledger.Save(f.Record.Wiped(c))
	if err != nil {
		return c, err
	}
	f.Entry.Identity = c.Identity
	f.Findings = nil
	f.WipeRequested = false
	if err := r.cfg.Tracker.Drop(ctx, f.Record.ID); err != nil {
		return c, err
	}
	return c, r.deleteObsoleteRecords(ctx, *f)
}

// saveDirtyDigest records the content of a device before a custom command first runs on it, so that
// a command that changes nothing is detected even if its Job outlives this process. It records
// nothing if the Job may have started.
func (r *Reconciler) saveDirtyDigest(ctx context.Context, f *lifecycle.Facts, job string) error {
	kind := f.Entry.Kind
	isFirstAttempt := f.Record.DirtyDigest == "" && f.Record.Job == ""
	if kind != diskprobe.Block || !isFirstAttempt || !f.Class.Cleaner(kind).Custom(kind) {
		return nil
	}
	if job != "" {
		if exists, err := r.cfg.Jobs.Exists(ctx, job); exists || err != nil {
			return err
		}
	}

	r.cfg.Inventory.Invalidate(f.Entry)
	found, err := r.cfg.Inventory.Recheck(ctx, f.Entry)
	if err != nil {
		return err
	}
	f.Record.DirtyDigest = found.Digest
	f.Record, err = r.cfg.Ledger.Save(f.Record)
	return err
}

func (r *Reconciler) saveCheckpoint(f *lifecycle.Facts, checkpoint cleaner.Checkpoint) (err error) {
	if f.Record.Checkpoint != checkpoint {
		f.Record.Checkpoint = checkpoint
		f.Record, err = r.cfg.Ledger.Save(f.Record)
	}
	return err
}

// resetRoot executes a ResetRoot step and updates f.
func (r *Reconciler) resetRoot(ctx context.Context, f *lifecycle.Facts, step lifecycle.Step) error {
	if err := r.cfg.ResetRoot(ctx, lifecycle.Task{Record: f.Record, Entry: f.Entry}); err != nil {
		return err
	}
	f.Findings = nil
	return r.saveStep(ctx, f, step)
}

// jobName returns the name of the Job that cleans the volume, or "" if it is
// cleaned in this process.
func (r *Reconciler) jobName(scan *volumecache.Scan, f lifecycle.Facts) string {
	if !scan.Settings.UseJobForCleaning || f.Entry.Kind != diskprobe.Block || f.Class.BlockCleaner != nil {
		return ""
	}
	if f.Record.Job != "" {
		return f.Record.Job
	}

	pvName := f.Record.PV
	if pvName == "" {
		pvName = localpv.Name(f.Entry.Name, r.cfg.Cache.Node().Name, f.ClassName)
	}
	return "cleanup-" + pvName
}

// awaitCleaning returns the outcome for a cleaning that is queued, running or has failed. It does not
// block: the tracker triggers another sync when the cleaning's state changes.
func (r *Reconciler) awaitCleaning(ctx context.Context, f lifecycle.Facts, c lifecycle.Cleaning) outcome {
	if c.Err == nil {
		out := outcome{report: newReport(f, lifecycle.Step{State: lifecycle.StateCleaning})}
		out.Progress = c.Progress
		return out
	}
	return outcome{
		report:  newReport(f, lifecycle.Step{State: lifecycle.StateFailed, Message: c.Err.Error()}), // the deleter has emitted the event
		err:     r.patch(ctx, f, lifecycle.Step{Reason: lifecycle.ReasonFailedDelete}),
		retryAt: c.RetryAt,
	}
}

// stopCleaning returns once nothing writes to the volume on behalf of rec.
func (r *Reconciler) stopCleaning(ctx context.Context, rec lifecycle.Record) error {
	if err := r.cfg.Tracker.Drop(ctx, rec.ID); err != nil {
		return err
	}
	if rec.Job == "" {
		return nil
	}
	return r.cfg.Jobs.Remove(ctx, rec.Job)
}

// deletePV deletes the PV if it is still the version that the decision was based on. The record is
// updated when the watch reports the deletion.
func (r *Reconciler) deletePV(ctx context.Context, f lifecycle.Facts, step lifecycle.Step) outcome {
	start := time.Now()
	err := r.cfg.Client.CoreV1().PersistentVolumes().Delete(ctx, f.PV.Name, metav1.DeleteOptions{
		Preconditions: &metav1.Preconditions{UID: &f.PV.UID, ResourceVersion: &f.PV.ResourceVersion},
	})
	r.cfg.Metrics.Request("delete", start, err)
	switch {
	case apierrors.IsNotFound(err):
		// Another client has deleted the PV already.
	case apierrors.IsConflict(err):
		return failed(f, errStale)
	case err != nil:
		return failed(f, fmt.Errorf("delete PersistentVolume %s: %w", f.PV.Name, err))
	case step.Action == lifecycle.Delete:
		r.cfg.Metrics.Deleted(f.PV, f.Record)
		r.cfg.Log.Info("released volume deleted", "path", f.Path, "volume", f.PV.Name)
	default:
		r.cfg.Log.Info("volume withdrawn", "path", f.Path, "volume", f.PV.Name)
	}
	return outcome{report: newReport(f, step)}
}
