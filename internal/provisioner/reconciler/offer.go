package reconciler

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"syscall"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// probe fills in f.Findings and f.Owners.
func (r *Reconciler) probe(ctx context.Context, scan *volumecache.Scan, f *lifecycle.Facts) error {
	if job := r.jobName(scan, *f); job != "" && f.Record.ID == "" {
		// Upstream may have been cleaning the volume when its PV was deleted.
		exists, err := r.cfg.Jobs.Exists(ctx, job)
		if err != nil {
			return err
		}
		if exists {
			return fmt.Errorf("job %s of an earlier PersistentVolume may be cleaning it; delete the Job once it has finished", job)
		}
	}
	found, err := r.cfg.Inventory.Probe(ctx, f.Entry)
	if err != nil {
		return err
	}
	f.Findings = &found
	f.Owners = nil
	if f.HasUnknownData() {
		f.Owners, err = r.owners(ctx, *f)
	}
	return err
}

// recheck fills in f.Findings, or f.CheckErr, for a volume that has a PV.
func (r *Reconciler) recheck(ctx context.Context, f *lifecycle.Facts) {
	found, err := r.cfg.Inventory.Recheck(ctx, f.Entry)
	if err != nil {
		f.CheckErr = err
		return
	}
	f.Findings = &found
	if localpv.ClaimUID(f.PV) != "" {
		r.addUsage(ctx, f) // a pod that has caused a change must not be missed
	}
}

// newPV returns the PV that offers a volume.
func (r *Reconciler) newPV(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts) (*v1.PersistentVolume, error) {
	node := r.cfg.Cache.Node()
	if scan.Settings.SetPVOwnerRef {
		// The garbage collector would immediately delete a PV owned by a previous Node object.
		current, err := r.cfg.Client.CoreV1().Nodes().Get(ctx, node.Name, metav1.GetOptions{})
		if err != nil {
			return nil, fmt.Errorf("get the Node that is to own the PersistentVolume: %w", err)
		}
		node = node.DeepCopy()
		node.UID = current.UID
	}

	pv := localpv.New(node, scan.Settings, f.StorageClass, f.Entry)
	maps.Copy(pv.Annotations, r.nodeAnnotations(f.Class))
	maps.Copy(pv.Labels, r.nodeLabels())
	return pv, nil
}

// offer creates the PV of a volume.
func (r *Reconciler) offer(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts, step lifecycle.Step) outcome {
	start := time.Now()
	if err := r.deleteObsoleteRecords(ctx, f); err != nil {
		return failed(f, err)
	}
	pv, err := r.newPV(ctx, scan, f)
	if err != nil {
		return failed(f, err)
	}
	if step.Heir != nil {
		pv.Spec.ClaimRef = localpv.ClaimRef(step.Heir)
		pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain // as for all recovered data
	}
	if step.Record.Proof != nil {
		proof, err := json.Marshal(step.Record.Proof)
		if err != nil {
			return failed(f, err)
		}
		pv.Annotations[localpv.AnnLastWipe] = string(proof)
	}

	created, rec, err := r.create(ctx, pv, f.Record, step.Record)
	if apierrors.IsAlreadyExists(err) {
		if err = r.confirmCollision(ctx, pv); err == nil {
			pv.Name = localpv.FallbackName(f.Path, r.cfg.Cache.Node().Name, f.ClassName)
			created, rec, err = r.create(ctx, pv, f.Record, step.Record)
		}
	}
	if err != nil {
		return failed(f, err)
	}

	f.PV = created
	f.Record = rec
	r.cfg.Metrics.Discovered(created, start)
	r.cfg.Log.Info("volume offered", "path", f.Path, "volume", created.Name, "bytes", f.Entry.Size)
	return outcome{report: newReport(f, step)}
}

// create saves rec, which says that a claim may get the volume, and only then creates pv. old is the
// record to revert to if the API rejects pv.
func (r *Reconciler) create(ctx context.Context, pv *v1.PersistentVolume, old, rec lifecycle.Record) (*v1.PersistentVolume, lifecycle.Record, error) {
	rec, err := r.cfg.Ledger.Save(rec.Observe(pv))
	if err != nil {
		return nil, old, err
	}
	start := time.Now()
	created, err := r.cfg.Client.CoreV1().PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
	r.cfg.Metrics.Request("create", start, err)
	if err == nil {
		rec, err = r.cfg.Ledger.Save(rec.Observe(created))
		return created, rec, err
	}

	// If the PV was certainly not created, no claim can get the volume, and the record is reverted.
	var undoErr error
	switch {
	case !rejected(err):
		// The PV may exist despite the error, so the record is retained.
	case old.ID == "":
		undoErr = r.cfg.Ledger.Delete(rec.ID)
	default:
		_, undoErr = r.cfg.Ledger.Save(old)
	}

	if undoErr != nil {
		return nil, old, undoErr
	}
	return nil, old, fmt.Errorf("create PersistentVolume %s: %w", pv.Name, err)
}

// rejected reports whether a request certainly had no effect.
func rejected(err error) bool {
	if status, ok := errors.AsType[*apierrors.StatusError](err); ok {
		return status.Status().Code < http.StatusInternalServerError
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// confirmCollision returns an error unless another volume uses the name of pv.
func (r *Reconciler) confirmCollision(ctx context.Context, pv *v1.PersistentVolume) error {
	other, err := r.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, pv.Name, metav1.GetOptions{})
	switch node := r.cfg.Cache.Node(); {
	case apierrors.IsNotFound(err):
		return errStale
	case err != nil:
		return fmt.Errorf("get PersistentVolume %s: %w", pv.Name, err)
	case other.Spec.Local == nil || localpv.Path(other) != localpv.Path(pv):
		return nil
	case localpv.OnNode(other, node):
		return errStale
	case localpv.Owned(other, node):
		return fmt.Errorf("its PersistentVolume %s was created for another hostname; delete that to free the volume", pv.Name)
	}
	return nil
}

// deleteObsoleteRecords deletes the records that are obsolete once the volume can be offered.
// The record of a removed dirty disk is retained in case the disk returns.
func (r *Reconciler) deleteObsoleteRecords(ctx context.Context, f lifecycle.Facts) error {
	obsolete := r.cfg.Ledger.Select(func(rec *lifecycle.Record) bool { return isObsolete(rec, &f) })
	for _, rec := range obsolete {
		if err := r.stopCleaning(ctx, rec); err != nil {
			return err
		}
		if err := r.cfg.Ledger.Delete(rec.ID); err != nil {
			return err
		}
	}
	return nil
}

// isObsolete reports whether the record of the volume f supersedes rec.
func isObsolete(rec *lifecycle.Record, f *lifecycle.Facts) bool {
	if rec.PV != "" || rec.ID == f.Record.ID {
		return false
	}
	if isVolume(rec, &f.Entry) {
		return true
	}

	// Once the disk is offered, another path to it is no longer known to be clean.
	was := rec.Identity
	now := f.Entry.Identity
	hasSerial := was.Kind == diskprobe.Block && was.Serial != ""
	isSameDisk := hasSerial && was.Serial == now.Serial && was.Start == now.Start
	if rec.Phase == lifecycle.PhaseClean && isSameDisk {
		return true
	}

	// An earlier volume at the same path is forgotten only if it can have no data left.
	if rec.Path != f.Path {
		return false
	}
	wasTmpfs := was.Volatile && was.Kind == diskprobe.Filesystem
	wasJustWiped := f.Record.Proof != nil && mayBeVolume(rec, f.Path, &f.Entry)
	return rec.Phase == lifecycle.PhaseClean || wasTmpfs || wasJustWiped
}

// nodeLabels returns the labels of this node's PVs. A standalone node has no other node to hide them
// from, and may have another name in the cluster to which it is exported.
func (r *Reconciler) nodeLabels() map[string]string {
	if r.cfg.Node.Standalone {
		return nil
	}
	return localpv.NodeLabels(r.cfg.Cache.Node().Name)
}

// nodeAnnotations returns the annotations that tie a PV of a class to this node's records. The kubelet of a
// standalone node asks the provisioner, and needs no path.
func (r *Reconciler) nodeAnnotations(class settings.Class) map[string]string {
	annotations := map[string]string{}
	if id := r.cfg.Node.ID; id != "" {
		annotations[localpv.AnnNodeID] = id
	}
	if !r.cfg.Node.Standalone {
		annotations[localvolume.AnnRecords] = cmp.Or(r.cfg.HostStateDir, class.HostDir)
	}
	return annotations
}

// recordAnnotations returns the annotations by which a PV repeats its record.
func (r *Reconciler) recordAnnotations(f lifecycle.Facts) map[string]string {
	annotations := r.nodeAnnotations(f.Class)
	if id := f.Record.Identity; id.Kind != "" {
		annotations[localpv.AnnIdentity] = id.String()
	}
	if localpv.Bound(f.PV) {
		annotations[localpv.AnnLastClaim] = string(f.Record.ClaimUID)
	}

	// The UUID is recorded once for each claim, and only from the disk that the PV was created for.
	hasFilesystem := isVolume(&f.Record, &f.Entry) && localvolume.HasNodeFilesystem(f.PV, f.Entry.Identity)
	isUnrecorded := localpv.Bound(f.PV) && f.PV.Annotations[localvolume.AnnFilesystemUUID] == ""
	if hasFilesystem && (isUnrecorded || localvolume.HasLeftClaim(f.PV)) {
		annotations[localvolume.AnnFilesystemUUID] = f.Entry.Identity.FilesystemUUID
	}
	return annotations
}

// patch updates the labels, annotations, capacity and reclaim policy of a PV. Upstream's RBAC does
// not permit the request, so the safety of data depends on it as little as possible.
func (r *Reconciler) patch(ctx context.Context, f lifecycle.Facts, step lifecycle.Step) error {
	if f.PV == nil || f.PV.DeletionTimestamp != nil || r.patchDenied.Load() {
		return nil
	}
	annotations := map[string]any{}
	spec := map[string]any{}
	if step.Reason != lifecycle.ReasonStale {
		for key, value := range r.recordAnnotations(f) {
			if value != f.PV.Annotations[key] {
				annotations[key] = value
			}
		}
	}

	condition := step.Reason
	if step.Capacity != nil {
		spec["capacity"] = v1.ResourceList{v1.ResourceStorage: *step.Capacity}
		condition = ""
	}
	if step.Policy != "" {
		spec["persistentVolumeReclaimPolicy"] = step.Policy
	}

	switch condition {
	case f.PV.Annotations[localpv.AnnCondition]:
		// The annotation is up to date.
	case "":
		annotations[localpv.AnnCondition] = nil
	default:
		annotations[localpv.AnnCondition] = condition
	}

	labels := map[string]*string{}
	maps.Copy(labels, f.LabelChanges)
	// A user may have copied the PV for another node. This node's labels would hide it from that node.
	elsewhere := localpv.Elsewhere(f.PV, r.cfg.Cache.Node())
	for key, value := range r.nodeLabels() {
		if value != f.PV.Labels[key] && !elsewhere {
			labels[key] = &value
		}
	}

	if len(labels)+len(annotations)+len(spec) == 0 {
		return nil
	}
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"resourceVersion": f.PV.ResourceVersion, "labels": labels, "annotations": annotations},
		"spec":     spec,
	})
	if err != nil {
		return err
	}

	_, err = r.cfg.Client.CoreV1().PersistentVolumes().Patch(ctx, f.PV.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	switch {
	case err == nil, apierrors.IsConflict(err), apierrors.IsNotFound(err):
		// The watch delivers the newer version of the PV, which causes another sync.
	case !apierrors.IsForbidden(err):
		return fmt.Errorf("patch PersistentVolume %s: %w", f.PV.Name, err)
	case !r.patchDenied.Swap(true):
		// Only the first denial after a resync is reported.
		r.cfg.Events.NodeWarning(lifecycle.ReasonMissingAccess, `the capacity, reclaim policy, labels and annotations of existing PersistentVolumes are not updated; `+
			`add this rule to the provisioner's ClusterRole: {apiGroups: [""], resources: [persistentvolumes], verbs: [patch]}`)
	}
	return nil
}
