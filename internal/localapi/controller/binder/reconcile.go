package binder

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/deviceclaims"
)

// noProvisioner marks a class whose volumes are created statically.
const noProvisioner = "kubernetes.io/no-provisioner"

// maxStatusWrites ends a reconciliation early, so that a new pod does not wait until thousands of others
// have been marked unschedulable.
const maxStatusWrites = 50

// reconcile considers every pending pod, and the unbound claims of the pods on the node.
func (b *Binder) reconcile(ctx context.Context) error {
	kept, err := b.keptPlaces(ctx)
	if err != nil {
		return fmt.Errorf("read the kept places: %w", err)
	}
	pods, err := b.pods.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list pods: %w", err)
	}

	b.prune(pods)
	defer b.gate.endRound()
	pending := pendingPods(pods, b.assumed)
	snap, err := b.takeSnapshot(pods)
	if err != nil {
		return err
	}
	if snap == nil {
		return b.reportAll(ctx, pending, "no nodes available to schedule pods")
	}

	var errs []error
	// A static pod is never bound, yet it is the first consumer of its claims.
	for _, pod := range snap.pods {
		if reasons, plan := planClaims(pod, snap); len(reasons) == 0 && plan.pending {
			errs = append(errs, b.apply(ctx, plan))
		}
	}

	snap.shares = workload.Count(slices.Concat(snap.pods, pending))
	terminating := terminatingWorkloads(pods)
	b.places.restore(kept)
	b.places.update(snap.pods, func(key workload.Key) bool { return terminating.Has(key) || kept.Count(key) > 0 }, b.preempted, time.Now())
	if len(pending) > 0 {
		b.places.reserve(snap, pending, b.mayReserve(ctx, kept), func(key workload.Key) int { return b.desiredPods(ctx, key, kept) })
	}
	sortFairly(pending, snap.shares)

	b.statusWrites = 0
	b.detailsDue = time.Time{}
	for _, pod := range pending {
		if b.statusWrites >= maxStatusWrites {
			b.Notify()
			break
		}
		errs = append(errs, b.schedule(ctx, pod, snap))
	}
	if !b.detailsDue.IsZero() {
		snap.wakeBy(b.detailsDue)
	}
	b.wakeAt(snap.deadline)
	return errors.Join(errs...)
}

// prune drops the state of pods that are deleted, or that the cache has caught up with.
func (b *Binder) prune(pods []*corev1.Pod) {
	unbound := map[types.UID]bool{}
	live := map[types.UID]bool{}
	for _, pod := range pods {
		unbound[pod.UID] = pod.Spec.NodeName == ""
		live[pod.UID] = pod.DeletionTimestamp == nil
	}
	maps.DeleteFunc(b.assumed, func(uid types.UID, _ *corev1.Pod) bool { return !unbound[uid] })
	maps.DeleteFunc(b.reported, func(uid types.UID, _ reportedStatus) bool { return !unbound[uid] })
	maps.DeleteFunc(b.preempted, func(uid types.UID, _ bool) bool { return !live[uid] })
}

// pendingPods returns the pods to bind by age.
func pendingPods(pods []*corev1.Pod, assumed map[types.UID]*corev1.Pod) []*corev1.Pod {
	var out []*corev1.Pod
	for _, pod := range pods {
		if awaitsBinding(pod) && assumed[pod.UID] == nil {
			out = append(out, pod)
		}
	}
	slices.SortFunc(out, func(p, q *corev1.Pod) int {
		return cmp.Or(p.CreationTimestamp.Compare(q.CreationTimestamp.Time), cmp.Compare(p.UID, q.UID))
	})
	return out
}

func awaitsBinding(pod *corev1.Pod) bool {
	return pod.Spec.NodeName == "" && pod.DeletionTimestamp == nil && !terminal(pod) &&
		len(pod.Spec.SchedulingGates) == 0 && pod.Spec.SchedulerName == corev1.DefaultSchedulerName
}

func priority(pod *corev1.Pod) int32 {
	if pod.Spec.Priority == nil {
		return 0
	}
	return *pod.Spec.Priority
}

// takeSnapshot returns nil if the node does not exist.
func (b *Binder) takeSnapshot(pods []*corev1.Pod) (*snapshot, error) {
	node, err := b.nodes.Get(b.node)
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("get the node: %w", err)
	}

	claims, err := b.claims.List(labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("list claims: %w", err)
	}

	volumes, err := b.volumes.List(labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("list volumes: %w", err)
	}

	namespaces, err := b.namespaces.List(labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("list namespaces: %w", err)
	}

	classes, err := b.classes.List(labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("list storage classes: %w", err)
	}

	snap := &snapshot{
		node: node, volumes: volumes, namespaces: map[string]labels.Set{}, claims: map[string]*corev1.PersistentVolumeClaim{},
		waitsForConsumer: map[string]bool{}, hasNoProvisioner: map[string]bool{}, mustWait: b.gate.reason,
	}
	for _, pod := range pods {
		if pod.Spec.NodeName == b.node && !terminal(pod) {
			snap.pods = append(snap.pods, pod)
		}
	}

	snap.pods = slices.AppendSeq(snap.pods, maps.Values(b.assumed))
	for i, pod := range snap.pods {
		if b.preempted[pod.UID] {
			snap.pods[i] = asTerminating(pod)
		}
	}

	for _, c := range claims {
		snap.claims[claimKey(c.Namespace, c.Name)] = c
	}
	for _, n := range namespaces {
		snap.namespaces[n.Name] = n.Labels
	}

	for _, c := range classes {
		snap.waitsForConsumer[c.Name] = c.VolumeBindingMode != nil && *c.VolumeBindingMode == storagev1.VolumeBindingWaitForFirstConsumer
		snap.hasNoProvisioner[c.Name] = c.Provisioner == noProvisioner
	}
	return snap, nil
}

// schedule binds a pod, takes a step towards that, or reports why it is unschedulable.
func (b *Binder) schedule(ctx context.Context, pod *corev1.Pod, snap *snapshot) error {
	if message := cmp.Or(b.evictions.reason(pod), b.backoff.reason(pod)); message != "" {
		return b.report(ctx, pod, podStatus{message: message})
	}
	if message := b.portsReason(ctx, pod, snap); message != "" {
		return b.report(ctx, pod, podStatus{message: message})
	}
	if deviceclaims.Needed(pod, snap.node) {
		return b.scheduleWithDevices(ctx, pod, snap)
	}
	if ready, err := b.prepare(ctx, pod, snap); !ready {
		return err
	}
	return b.bind(ctx, pod, snap)
}

// prepare reports whether the pod fits and has its volumes. If it does not, prepare starts to bind the
// volumes or to preempt other pods. Either triggers the next reconciliation. If neither helps, prepare
// reports the reason in the pod's status.
func (b *Binder) prepare(ctx context.Context, pod *corev1.Pod, snap *snapshot) (ready bool, err error) {
	reasons, volumes := filter(pod, snap)
	if len(reasons) > 0 {
		return false, b.preemptOrReport(ctx, pod, snap, reasons)
	}
	if volumes.pending {
		b.retainNomination(pod, snap)
		return false, b.apply(ctx, volumes)
	}
	return true, nil
}

// retainNomination continues to reserve the resources of a pod that was nominated earlier. Otherwise the
// replacements of the pod's victims would take the freed resources.
func (b *Binder) retainNomination(pod *corev1.Pod, snap *snapshot) {
	if b.reported[pod.UID].nominated || pod.Status.NominatedNodeName == b.node {
		snap.nominated = append(snap.nominated, pod)
	}
}

func (b *Binder) bind(ctx context.Context, pod *corev1.Pod, snap *snapshot) error {
	err := b.client.CoreV1().Pods(pod.Namespace).Bind(ctx, &corev1.Binding{
		ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID},
		Target:     corev1.ObjectReference{Kind: "Node", Name: b.node},
	}, metav1.CreateOptions{})
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil // the pod was deleted, or bound by another client
	}
	if err != nil {
		return fmt.Errorf("bind pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}

	b.log.Info("pod bound", "pod", pod.Namespace+"/"+pod.Name, "node", b.node)
	b.events.Eventf(pod, corev1.EventTypeNormal, "Scheduled", "Successfully assigned %s/%s to %s", pod.Namespace, pod.Name, b.node)
	onNode := pod.DeepCopy()
	onNode.Spec.NodeName = b.node
	b.assumed[pod.UID] = onNode
	snap.pods = append(snap.pods, onNode)
	b.places.fill(pod, snap)
	return nil
}

// apply performs the writes of a plan.
func (b *Binder) apply(ctx context.Context, plan claimPlan) error {
	var errs []error
	for _, v := range plan.prebind {
		// After a conflict, the newer version triggers the next reconciliation.
		if _, err := b.client.CoreV1().PersistentVolumes().Update(ctx, v, metav1.UpdateOptions{}); err != nil && !apierrors.IsConflict(err) {
			errs = append(errs, fmt.Errorf("reserve volume %s for its claim: %w", v.Name, err))
		}
	}

	for _, c := range plan.provision {
		patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
			"resourceVersion": c.ResourceVersion,
			"annotations":     map[string]string{volume.AnnSelectedNode: b.node},
		}})
		if err == nil {
			_, err = b.client.CoreV1().PersistentVolumeClaims(c.Namespace).Patch(ctx, c.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		}
		if err != nil && !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
			errs = append(errs, fmt.Errorf("select the node of claim %s/%s: %w", c.Namespace, c.Name, err))
		}
	}
	return errors.Join(errs...)
}
