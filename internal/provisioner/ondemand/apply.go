package ondemand

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"syscall"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// finalizer blocks the deletion of a PersistentVolume until its reclaim policy has been applied.
// All external provisioners use this name (KEP-2644).
const finalizer = helpers.PVDeletionProtectionFinalizer

// errStale is returned when the state on which a step was decided is out of date.
var errStale = errors.New("the volume changed concurrently")

// apply executes a step. See [step] for what each step means.
func (p *Provisioner) apply(ctx context.Context, s step, v *volume, pools []*pool) error {
	if s == purge {
		return p.purges.ensure(ctx, v.pool.Pool(), v.dirName)
	}
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	if err := p.checkOldNodeName(ctx, v); err != nil {
		return err
	}

	switch s {
	case provision:
		return p.provision(ctx, v, pools)
	case updateRecord:
		return p.resyncOnSuccess(v.pool.Pool().Update(v.dirName, v.updatedRecord()))
	case attach:
		return p.resyncOnSuccess(v.pool.Pool().Attach(v.dirName))
	case relocate:
		return p.relocate(ctx, v)
	case markStale:
		// v.stale says why the PersistentVolume no longer describes its directory.
		return errors.Join(v.stale, p.setCondition(ctx, v.pv, lifecycle.ReasonStale))
	case expire:
		return p.expire(v)
	case expand:
		return p.expand(ctx, v, pools)
	case discard:
		return p.discard(ctx, v, pools)
	case deletePV:
		return p.deletePV(ctx, v.pv)
	case removeFinalizer:
		return p.removeFinalizer(ctx, v.pv)
	case report:
		return v.damage()
	default:
		// Nothing is wrong with the volume, so a condition from an earlier problem is cleared.
		return p.setCondition(ctx, v.pv, "")
	}
}

// resyncOnSuccess requests another sync after a successful step that no informer reports.
func (p *Provisioner) resyncOnSuccess(err error) error {
	if err == nil {
		p.changed.Notify()
	}
	return err
}

// damage returns the reason why a PersistentVolume has no usable directory.
func (v *volume) damage() error {
	switch {
	case v.pool == nil:
		return fmt.Errorf("%s is not in the directory of any class", v.pv.Spec.Local.Path)
	case v.pool.err != nil:
		return v.pool.err
	case v.dir == nil && v.pool.hasDeleted(v.name):
		return errors.New("its directory was deleted, and is in the trash")
	case v.dir == nil:
		return fmt.Errorf("%s is missing", v.pv.Spec.Local.Path)
	default:
		return v.dir.Err
	}
}

// provision creates the PersistentVolume of a claim, after allocating its directory if it has none.
func (p *Provisioner) provision(ctx context.Context, v *volume, pools []*pool) error {
	if p.purges.busy(v.dirName) {
		return errStale // An earlier attempt is still being purged under the same name.
	}
	class, err := p.cfg.Client.StorageV1().StorageClasses().Get(ctx, helpers.GetPersistentVolumeClaimClass(v.claim), metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("get the claim's class: %w", err)
	}
	if err := checkClaim(v.claim, class, p.cfg.SingleNode); err != nil {
		return err
	}

	node, err := p.node(ctx)
	if err != nil {
		return err
	}
	var adoptPath string
	if v.dir == nil {
		adoptPath, err = p.allocate(ctx, v, pools)
		if err != nil {
			return errors.Join(err, p.reschedule(ctx, v.claim, err))
		}
	}

	var detail string
	pv := newPV(v, class, node)
	if !p.cfg.SingleNode {
		maps.Copy(pv.Labels, localpv.NodeLabels(node.Name))
	}
	switch {
	case adoptPath != "":
		pv = asAdopted(pv, adoptPath)
		detail = "adopted " + adoptPath
		// A node that was restored from this node's backup must not take the directory for its own. An
		// adopted directory has no record on the disk, so the PersistentVolume names its owner.
		if id := p.tenancy.ID; id != "" {
			pv.Annotations[localpv.AnnNodeID] = id
		}
	case v.dir.Err != nil:
		return v.dir.Err
	case v.dir.ClaimUID != "" && v.dir.ClaimUID != v.claim.UID:
		return fmt.Errorf("the claim comes from an older backup, and its volume has been passed on to claim %s: delete the claim, which erases nothing", v.dir.Claim)
	case v.dir.Pending && sourceOf(v.claim) != "":
		detail = "a clone of claim " + sourceOf(v.claim) + "; " + describeLimit(v.dir)
	case v.dir.Pending:
		detail = describeLimit(v.dir)
	default:
		detail = "with existing data; " + describeLimit(v.dir)
	}

	_, err = p.cfg.Client.CoreV1().PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return nil // the informer is lagging
	}
	if err != nil {
		return fmt.Errorf("create the PersistentVolume: %w", err)
	}
	p.cfg.Log.Info("provisioned a directory volume", "volume", v.name, "object", claimKey(v.claim), "bytes", pv.Spec.Capacity.Storage().Value(), "path", pv.Spec.Local.Path)
	p.cfg.Events.Eventf(v.claim, corev1.EventTypeNormal, reasonProvisioned, "Successfully provisioned volume %s (%s)", v.name, detail)
	return nil
}

// allocate finds storage for a claim that has none. It either sets v.dir to a recovered or new
// directory, or returns the path of a directory to adopt; see [dirpool.Class.AdoptFrom].
func (p *Provisioner) allocate(ctx context.Context, v *volume, pools []*pool) (adoptPath string, _ error) {
	if v.pool == nil {
		return "", fmt.Errorf("node %s has no directory for class %s: add it to directoryClassMap, or to the aliases of a class there",
			p.cfg.NodeName, helpers.GetPersistentVolumeClaimClass(v.claim))
	}
	if v.pool.err != nil {
		return "", v.pool.err
	}
	if err := p.recoverVolume(ctx, v, pools); err != nil {
		return "", err
	}
	if v.dir != nil {
		return "", nil
	}

	path, err := p.findAdoptable(ctx, v, pools)
	if err != nil {
		return "", err
	}
	if path != "" {
		return path, nil
	}

	if sourceOf(v.claim) != "" {
		return "", p.clone(ctx, v, pools)
	}
	// The directory is created only if the other claims of a pod that waits for it fit on this node too.
	if err := p.admitPod(ctx, v, pools); err != nil {
		return "", err
	}
	return "", p.create(ctx, v, pools)
}

// create creates the directory of a claim and adds it to the pool's contents, so that later claims
// in the same sync see the reduced capacity.
func (p *Provisioner) create(ctx context.Context, v *volume, pools []*pool) error {
	size := requested(v.claim)
	errCapacity := checkCapacity(v.pool, pools, size)
	isImage := v.pool.Quota == dirpool.QuotaImage
	mayOvercommit := v.pool.overcommit && !isImage
	if errCapacity != nil && !mayOvercommit {
		return errCapacity
	}
	if isImage {
		if err := p.makeSpace(v.pool, pools, v.claim.Namespace, size); err != nil {
			return err
		}
	}

	if err := p.cfg.Pools.Register(v.pool.Pool()); err != nil {
		return fmt.Errorf("register the pool: %w", err)
	}
	record, err := v.pool.Pool().Create(v.dirName, claimKey(v.claim), size, v.pool.Quota)
	if err != nil {
		// The failed attempt may have left an incomplete volume, which blocks its name.
		return errors.Join(err, v.pool.Pool().Purge(ctx, v.dirName))
	}

	// Only creating a volume shows whether the filesystem enforces its size. An enforced size must not
	// be overcommitted, so the new and empty volume is erased again.
	if errCapacity != nil && record.Limit != "" {
		if err := v.pool.Pool().Discard(v.dirName); err != nil {
			return errors.Join(errCapacity, err)
		}
		return errors.Join(errCapacity, v.pool.Pool().Purge(ctx, v.dirName))
	}
	if isImage {
		v.pool.Filesystem.Free -= size
	}
	v.dir = &dirpool.Volume{Record: record, Empty: true, Counted: record.Limit != "", Enforced: record.Limit != ""}
	v.pool.Volumes[v.dirName] = v.dir
	return nil
}

// reschedule passes a claim on, if another node may do better after the error cause. It selects the node that the
// error names, or else clears the selected node, so that the scheduler tries other nodes.
func (p *Provisioner) reschedule(ctx context.Context, claim *corev1.PersistentVolumeClaim, cause error) error {
	_, isWaitingClone := errors.AsType[*cloneWaitError](cause)
	if p.cfg.SingleNode || isWaitingClone || errors.Is(cause, errStale) {
		return nil
	}
	node := "null"
	if elsewhere, ok := errors.AsType[*otherNodeError](cause); ok {
		node = strconv.Quote(elsewhere.node)
	}
	patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"annotations":{%q:%s}}}`, claim.ResourceVersion, helpers.AnnSelectedNode, node)
	_, err := p.cfg.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	if ignoreNotFound(err) != nil {
		return fmt.Errorf("return the claim to the scheduler: %w", err)
	}
	return nil
}

// node returns the Node, and verifies that it has a hostname label. The label may differ from its
// name.
func (p *Provisioner) node(ctx context.Context) (*corev1.Node, error) {
	node, err := p.cfg.Client.CoreV1().Nodes().Get(ctx, p.cfg.NodeName, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("get the node: %w", err)
	}
	if node.Labels[corev1.LabelHostname] == "" {
		return nil, fmt.Errorf("node %s has no label %s, which the node affinity of volumes needs", node.Name, corev1.LabelHostname)
	}
	return node, nil
}

// newPV returns the PersistentVolume of a directory, pre-bound to its claim.
func newPV(v *volume, class *storagev1.StorageClass, node *corev1.Node) *corev1.PersistentVolume {
	// A PV for existing data is retained, because the policy of its previous PV is unknown.
	policy := corev1.PersistentVolumeReclaimRetain
	// A pending directory has never had a PV. Whether an unmounted image file is empty is unknown, but no
	// pod can have written to it without a PV. A clone has files from the start.
	isNew := v.dir != nil && v.dir.Pending && (v.dir.Empty || v.dir.Detached || sourceOf(v.claim) != "")
	if isNew && class.ReclaimPolicy != nil {
		policy = *class.ReclaimPolicy
	}

	hostname := node.Labels[corev1.LabelHostname]
	return &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{
			Name:        v.name,
			Labels:      map[string]string{nodeLabel: digest(node.Name)},
			Annotations: map[string]string{helpers.AnnDynamicallyProvisioned: dirpool.Provisioner},
			Finalizers:  []string{finalizer},
		},
		Spec: corev1.PersistentVolumeSpec{
			PersistentVolumeSource:        corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: v.hostPath()}},
			Capacity:                      corev1.ResourceList{corev1.ResourceStorage: *quantity(v.size())},
			AccessModes:                   v.claim.Spec.AccessModes,
			PersistentVolumeReclaimPolicy: policy,
			StorageClassName:              class.Name,
			MountOptions:                  class.MountOptions,
			ClaimRef:                      localpv.ClaimRef(v.claim),
			NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
				MatchExpressions: []corev1.NodeSelectorRequirement{{
					Key:      corev1.LabelHostname,
					Operator: corev1.NodeSelectorOpIn,
					Values:   []string{hostname},
				}},
			}}}},
		},
	}
}

// size returns the size of the volume's directory or, without one, of its claim, in bytes.
func (v *volume) size() int64 {
	if v.dir == nil {
		return requested(v.claim)
	}
	return v.dir.Bytes
}

// expand raises the limit, then the PersistentVolume's capacity, then the claim's. The kubelet
// is not involved: the pool itself grows an image file and its filesystem.
func (p *Provisioner) expand(ctx context.Context, v *volume, pools []*pool) error {
	size := max(requested(v.claim), v.size())
	// An adopted directory has no limit.
	if !Adopted(v.pv) {
		err := p.resize(v.pool, pools, v.dirName, size)
		if errors.Is(err, errStale) {
			return err
		}
		if err != nil {
			return errors.Join(err, p.setResizeError(ctx, v.claim, err.Error()))
		}
	}

	patch := fmt.Appendf(nil, `{"metadata":{"uid":%q},"spec":{"capacity":{"storage":%q}}}`, v.pv.UID, quantity(size))
	if _, err := p.cfg.Client.CoreV1().PersistentVolumes().Patch(ctx, v.name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("raise the capacity of the PersistentVolume: %w", err)
	}
	claim := withoutResizeError(v.claim)
	claim.Status.Capacity = corev1.ResourceList{corev1.ResourceStorage: *quantity(size)}
	claim.Status.AllocatedResources = claim.Status.Capacity
	if err := p.updateStatus(ctx, claim); err != nil {
		return err
	}
	p.cfg.Log.Info("expanded a directory volume", "volume", v.name, "bytes", size)
	p.cfg.Events.Eventf(claim, corev1.EventTypeNormal, reasonResized, "volume %s has grown to %s", v.name, quantity(size))
	return nil
}

// resize grows a volume to size bytes, if its pool has the capacity.
func (p *Provisioner) resize(in *pool, pools []*pool, name string, size int64) error {
	dir := in.Volumes[name]
	mayOvercommit := in.overcommit && !dir.Enforced
	if !mayOvercommit {
		if err := checkCapacity(in, pools, size-dir.Bytes); err != nil {
			return err
		}
	}
	if dir.Limit == dirpool.ImageFile {
		if err := p.makeSpace(in, pools, namespaceOf(dir), size-dir.Bytes); err != nil {
			return err
		}
	}
	if err := in.Pool().Resize(name, size); err != nil {
		return err
	}
	dir.Bytes = size
	return nil
}

func (p *Provisioner) setResizeError(ctx context.Context, claim *corev1.PersistentVolumeClaim, message string) error {
	i := slices.IndexFunc(claim.Status.Conditions, isResizeError)
	isAlreadySet := i >= 0 && claim.Status.Conditions[i].Message == message
	if isAlreadySet {
		return nil
	}
	claim = withoutResizeError(claim)
	claim.Status.Conditions = append(claim.Status.Conditions, corev1.PersistentVolumeClaimCondition{
		Type:               corev1.PersistentVolumeClaimControllerResizeError,
		Status:             corev1.ConditionTrue,
		LastTransitionTime: metav1.Now(),
		Message:            message,
	})
	return p.updateStatus(ctx, claim)
}

func isResizeError(c corev1.PersistentVolumeClaimCondition) bool {
	return c.Type == corev1.PersistentVolumeClaimControllerResizeError
}

func withoutResizeError(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	claim = claim.DeepCopy()
	claim.Status.Conditions = slices.DeleteFunc(claim.Status.Conditions, isResizeError)
	return claim
}

func (p *Provisioner) updateStatus(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	if _, err := p.cfg.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).UpdateStatus(ctx, claim, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("update the status of the claim: %w", err)
	}
	return nil
}

// discard moves a volume to the trash. Without a trash period, or if the disk is too full for that, it
// moves the volume to the purging directory instead. That is irrevocable,
// so discard first verifies with the API server that the informer's copy of the
// PersistentVolume, or its absence, is current.
func (p *Provisioner) discard(ctx context.Context, v *volume, pools []*pool) error {
	live, err := p.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, v.name, metav1.GetOptions{})
	if ignoreNotFound(err) != nil {
		return fmt.Errorf("get the PersistentVolume: %w", err)
	}
	// The PersistentVolume of that name may refer to another path, as when this directory is in a copy
	// of a pool. Such a PersistentVolume is not this directory's.
	exists := err == nil && live.Spec.Local != nil && live.Spec.Local.Path == v.hostPath()
	isCached := v.pv != nil
	if exists != isCached {
		return errStale
	}
	if exists && live.ResourceVersion != v.pv.ResourceVersion {
		return errStale
	}

	others := exceptPV(v.name)
	others.asOf = v.pv
	if err := p.checkUnused(ctx, v.hostPath(), pools, others); err != nil {
		return err
	}
	if period := p.trashPeriod(v); period > 0 {
		nameInTrash := v.dirName
		err := v.pool.Pool().Delete(v.dirName, nameInTrash, period)
		// If the disk is too full to record the deletion, the volume is purged at once to free space.
		isDiskFull := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
		if !isDiskFull {
			return p.resyncOnSuccess(err)
		}
	}

	if err := v.pool.Pool().Discard(v.dirName); err != nil {
		return err
	}
	p.cfg.Log.Info("deleting a directory volume", "volume", v.name, "object", v.dir.Claim)
	v.purging = true
	p.changed.Notify()
	return nil
}

func (p *Provisioner) deletePV(ctx context.Context, pv *corev1.PersistentVolume) error {
	err := p.cfg.Client.CoreV1().PersistentVolumes().Delete(ctx, pv.Name, metav1.DeleteOptions{
		Preconditions: &metav1.Preconditions{UID: &pv.UID, ResourceVersion: &pv.ResourceVersion},
	})
	if ignoreNotFound(err) != nil {
		return fmt.Errorf("delete the PersistentVolume: %w", err)
	}
	return nil
}

func (p *Provisioner) removeFinalizer(ctx context.Context, pv *corev1.PersistentVolume) error {
	if !slices.Contains(pv.Finalizers, finalizer) {
		return nil
	}
	patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"$deleteFromPrimitiveList/finalizers":[%q]}}`, pv.ResourceVersion, finalizer)
	_, err := p.cfg.Client.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{})
	if ignoreNotFound(err) != nil {
		return fmt.Errorf("remove the finalizer of the PersistentVolume: %w", err)
	}
	return nil
}

func ignoreNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}
