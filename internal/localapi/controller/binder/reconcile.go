package binder

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/storage/volume"
)

// noProvisioner marks a class whose volumes are created statically.
const noProvisioner = "kubernetes.io/no-provisioner"

// reconcile considers every pending pod, and the unbound claims of the pods on the node.
func (b *Binder) reconcile(ctx context.Context) error {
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
		if reasons, s := planClaims(pod, snap); len(reasons) == 0 && s.pending {
			errs = append(errs, b.apply(ctx, s))
		}
	}
	for _, pod := range pending {
		errs = append(errs, b.schedule(ctx, pod, snap))
	}
	return errors.Join(errs...)
}

// prune drops the state of pods that are deleted or cached as bound.
func (b *Binder) prune(pods []*corev1.Pod) {
	unbound := map[types.UID]bool{}
	for _, pod := range pods {
		if pod.Spec.NodeName == "" {
			unbound[pod.UID] = true
		}
	}
	maps.DeleteFunc(b.assumed, func(uid types.UID, _ *corev1.Pod) bool { return !unbound[uid] })
	maps.DeleteFunc(b.reported, func(uid types.UID, _ string) bool { return !unbound[uid] })
}

// pendingPods returns the pods to bind in the scheduler's order: by priority, then by age.
func pendingPods(pods []*corev1.Pod, assumed map[types.UID]*corev1.Pod) []*corev1.Pod {
	var out []*corev1.Pod
	for _, pod := range pods {
		if pod.Spec.NodeName == "" && pod.DeletionTimestamp == nil && !terminal(pod) &&
			len(pod.Spec.SchedulingGates) == 0 && pod.Spec.SchedulerName == corev1.DefaultSchedulerName && assumed[pod.UID] == nil {
			out = append(out, pod)
		}
	}
	slices.SortFunc(out, func(p, q *corev1.Pod) int {
		return cmp.Or(
			cmp.Compare(priority(q), priority(p)),
			p.CreationTimestamp.Compare(q.CreationTimestamp.Time),
			cmp.Compare(p.UID, q.UID),
		)
	})
	return out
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
	claims, claimsErr := b.claims.List(labels.Everything())
	volumes, volumesErr := b.volumes.List(labels.Everything())
	namespaces, namespacesErr := b.namespaces.List(labels.Everything())
	classes, classesErr := b.classes.List(labels.Everything())
	if err := errors.Join(err, claimsErr, volumesErr, namespacesErr, classesErr); err != nil {
		return nil, fmt.Errorf("list: %w", err)
	}
	snap := &snapshot{
		node: node, volumes: volumes, namespaces: map[string]labels.Set{}, claims: map[string]*corev1.PersistentVolumeClaim{},
		classes: map[string]bool{}, static: map[string]bool{}, mustWait: b.gate.reason,
	}
	for _, pod := range pods {
		if pod.Spec.NodeName == b.node && !terminal(pod) {
			snap.pods = append(snap.pods, pod)
		}
	}
	snap.pods = slices.AppendSeq(snap.pods, maps.Values(b.assumed))
	for _, c := range claims {
		snap.claims[claimKey(c.Namespace, c.Name)] = c
	}
	for _, n := range namespaces {
		snap.namespaces[n.Name] = n.Labels
	}
	for _, c := range classes {
		snap.classes[c.Name] = c.VolumeBindingMode != nil && *c.VolumeBindingMode == storagev1.VolumeBindingWaitForFirstConsumer
		snap.static[c.Name] = c.Provisioner == noProvisioner
	}
	return snap, nil
}

// schedule binds a pod, prepares its claims, or reports why it is unschedulable.
func (b *Binder) schedule(ctx context.Context, pod *corev1.Pod, snap *snapshot) error {
	if message := b.backoff.reason(pod); message != "" {
		return b.report(ctx, pod, message)
	}
	reasons := fit(pod, snap)
	if len(reasons) == 0 {
		var s claimPlan
		if reasons, s = planClaims(pod, snap); len(reasons) == 0 && s.pending {
			return b.apply(ctx, s) // binding the claims triggers the next reconciliation
		}
	}
	if len(reasons) > 0 {
		return b.report(ctx, pod, "0/1 nodes are available: "+formatReasons(reasons)+".")
	}
	return b.bind(ctx, pod, snap)
}

// formatReasons prefixes each reason with its number of nodes, as the scheduler does. A reason that
// concerns no node, such as a missing claim, has none.
func formatReasons(reasons []string) string {
	var parts []string
	for _, reason := range reasons {
		if !strings.HasPrefix(reason, "persistentvolumeclaim ") && !strings.HasPrefix(reason, "pod has ") {
			reason = "1 " + reason
		}
		if !slices.Contains(parts, reason) {
			parts = append(parts, reason)
		}
	}
	return strings.Join(parts, ", ")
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
	return nil
}

// apply performs the writes of a plan.
func (b *Binder) apply(ctx context.Context, s claimPlan) error {
	var errs []error
	for _, v := range s.prebind {
		// After a conflict, the newer version triggers the next reconciliation.
		if _, err := b.client.CoreV1().PersistentVolumes().Update(ctx, v, metav1.UpdateOptions{}); err != nil && !apierrors.IsConflict(err) {
			errs = append(errs, fmt.Errorf("reserve volume %s for its claim: %w", v.Name, err))
		}
	}
	for _, c := range s.provision {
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

func (b *Binder) reportAll(ctx context.Context, pods []*corev1.Pod, message string) error {
	var errs []error
	for _, pod := range pods {
		errs = append(errs, b.report(ctx, pod, message))
	}
	return errors.Join(errs...)
}

// report sets the pod's condition and emits an event, once per message.
func (b *Binder) report(ctx context.Context, pod *corev1.Pod, message string) error {
	if b.reported[pod.UID] == message {
		return nil
	}
	condition := corev1.PodCondition{
		Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonUnschedulable,
		Message: message, ObservedGeneration: pod.Generation, LastTransitionTime: metav1.Now(),
	}
	if i := slices.IndexFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodScheduled }); i >= 0 {
		old := pod.Status.Conditions[i]
		if old.Reason == condition.Reason && old.Message == message {
			b.reported[pod.UID] = message // reported before a restart
			return nil
		}
		if old.Status == condition.Status {
			condition.LastTransitionTime = old.LastTransitionTime
		}
	}
	patch, err := json.Marshal(map[string]any{"status": map[string]any{"conditions": []corev1.PodCondition{condition}}})
	if err != nil {
		return fmt.Errorf("encode a condition: %w", err)
	}
	_, err = b.client.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("mark pod %s/%s unschedulable: %w", pod.Namespace, pod.Name, err)
	}
	b.events.Event(pod, corev1.EventTypeWarning, "FailedScheduling", message)
	b.reported[pod.UID] = message
	return nil
}
