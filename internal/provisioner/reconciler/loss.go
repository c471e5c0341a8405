package reconciler

import (
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// An observation is what a path has led to, without interruption, since a point in time. It is not
// persisted: a restart, which may be part of a reboot, restarts all grace periods.
type observation struct {
	identity diskprobe.Identity
	err      string
	since    time.Time
}

// observationAge returns for how long path has led to entry.
func (r *Reconciler) observationAge(path string, entry diskprobe.Entry) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, known := r.observations[path]
	now := observation{identity: entry.Identity, err: fmt.Sprint(entry.Err), since: last.since}
	if !known || now != last {
		now.since = time.Now()
		r.observations[path] = now
	}
	return time.Since(r.observations[path].since)
}

// originalAttached reports whether the recorded volume of f is still present under another path.
func (r *Reconciler) originalAttached(scan *volumecache.Scan, f lifecycle.Facts) bool {
	if f.Entry.Err != nil || f.Record.Identity.Compare(f.Entry.Identity) != diskprobe.Different {
		return false
	}
	for _, e := range scan.Entries {
		if isVolume(&f.Record, &e.Entry) {
			return true
		}
	}
	return f.Record.Identity.Serial != f.Entry.Identity.Serial && r.cfg.Inventory.Attached(f.Record.Identity)
}

// originalPath returns [lifecycle.Absence.OriginalPath].
func originalPath(scan *volumecache.Scan, f lifecycle.Facts) (found string) {
	if isVolume(&f.Record, &f.Entry) {
		return ""
	}
	for path, e := range scan.Entries {
		isOriginal := isVolume(&f.Record, &e.Entry) || (e.Err == nil && f.Record.Identity.InPlace(e.Identity))
		if isOriginal && path != f.Path && path > found {
			found = path
		}
	}
	return found
}

// verificationID returns the ID under which the tracker runs the check that the device at path is
// blank. That device has replaced the PV's volume, and has no record yet.
func verificationID(path string) string { return "verify " + path }

// verifyReplacement ensures that the device at f.Path is being read. Once it has proven to be
// blank, verifyReplacement records it as clean and updates f.
func (r *Reconciler) verifyReplacement(ctx context.Context, f *lifecycle.Facts) (c lifecycle.Cleaning, err error) {
	if err := r.stopCleaning(ctx, f.Record); err != nil {
		return c, err
	}
	rec := lifecycle.Record{ID: verificationID(f.Path), Identity: f.Entry.Identity, Path: f.Path, Class: f.Class}
	c = r.cfg.Tracker.Ensure(lifecycle.Task{Record: rec, Entry: f.Entry, VerifyOnly: true})
	if c.Proof == nil {
		return c, nil
	}
	if err := r.cfg.Tracker.Drop(ctx, rec.ID); err != nil {
		return c, err
	}

	if c.Identity.Compare(f.Entry.Identity) != diskprobe.Same {
		return c, errStale
	}
	rec.ID = "" // Save assigns the ID of a new record.
	rec, err = r.cfg.Ledger.Save(rec.Wiped(c))
	if err != nil {
		return c, err
	}
	f.ReplacementBlank = true
	return c, r.deleteObsoleteRecords(ctx, lifecycle.Facts{Path: f.Path, Entry: f.Entry, Record: rec})
}

// reportLoss applies the class's lostVolumePolicy. The event on the claim is emitted by publish.
func (r *Reconciler) reportLoss(ctx context.Context, f lifecycle.Facts, step lifecycle.Step) outcome {
	out := r.rest(ctx, f, step)
	if out.err == nil && f.Class.LostVolumePolicy == settings.DeleteClaim {
		out.err = r.deleteClaim(ctx, f.PV.Spec.ClaimRef)
		if out.err != nil {
			out.Reason += ": " + out.err.Error()
		}
	}
	return out
}

// deleteClaim deletes a claim and the pods on this node that block its deletion. Pods without a
// controller are left alone, because nothing would recreate them.
func (r *Reconciler) deleteClaim(ctx context.Context, claim *v1.ObjectReference) error {
	core := r.cfg.Client.CoreV1()
	// The pods are listed first. If the claim still exists afterwards, none of them can belong to a new
	// claim of the same name.
	pods, err := core.Pods(claim.Namespace).List(ctx, metav1.ListOptions{
		FieldSelector: fields.OneTermEqualSelector("spec.nodeName", r.cfg.Cache.Node().Name).String(),
	})
	if err != nil {
		return fmt.Errorf("list the pods of claim %s/%s: %w", claim.Namespace, claim.Name, err)
	}

	err = core.PersistentVolumeClaims(claim.Namespace).Delete(ctx, claim.Name, *metav1.NewPreconditionDeleteOptions(string(claim.UID)))
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	} else if err != nil {
		return fmt.Errorf("delete claim %s/%s: %w", claim.Namespace, claim.Name, err)
	}

	for _, pod := range pods.Items {
		_, mirror := pod.Annotations[v1.MirrorPodAnnotationKey]
		usesClaim := slices.Contains(workload.Claims(&pod), claim.Name)
		isRecreated := !mirror && metav1.GetControllerOf(&pod) != nil
		if !usesClaim || !isRecreated || pod.DeletionTimestamp != nil {
			continue
		}
		err := core.Pods(pod.Namespace).Delete(ctx, pod.Name, *metav1.NewPreconditionDeleteOptions(string(pod.UID)))
		if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			return fmt.Errorf("delete pod %s/%s: %w", pod.Namespace, pod.Name, err)
		}
		r.cfg.Log.Info("deleted a pod whose volume is lost", "pod", pod.Namespace+"/"+pod.Name)
	}
	return nil
}
