package binder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// sortFairly orders pending pods, which are sorted by age, by priority. Within a priority, a nominated pod
// comes first, so that the others leave its place free. Then each workload gets its first pod before any gets
// its second, and so on.
func sortFairly(pending []*corev1.Pod, shares workload.Shares) {
	ordinal := make(map[*corev1.Pod]int, len(pending))
	ahead := map[workload.Key]int{}
	for _, pod := range pending {
		key := workload.Of(pod)
		ordinal[pod] = shares[key].Bound + ahead[key]
		ahead[key]++
	}
	slices.SortStableFunc(pending, func(p, q *corev1.Pod) int {
		return cmp.Or(
			cmp.Compare(priority(q), priority(p)),
			cmp.Compare(q.Status.NominatedNodeName, p.Status.NominatedNodeName),
			cmp.Compare(ordinal[p], ordinal[q]),
		)
	})
}

// extraReplicas returns the youngest pods of an oversized workload, as many as must end for pod to fit, or nil.
// That workload retains at least as many pods as pod's gets, so the two never displace each other in turn.
func extraReplicas(pod *corev1.Pod, snap *snapshot, of workload.Key) (victims []*corev1.Pod) {
	own := workload.Of(pod)
	if own == of {
		return nil
	}
	retain := 1
	var replicas []*corev1.Pod
	for _, p := range slices.Concat(snap.pods, snap.nominated) {
		switch key := workload.Of(p); {
		case key == own:
			retain++
		case key == of && p.Spec.NodeName != "" && priority(p) <= priority(pod):
			replicas = append(replicas, p)
		}
	}

	// Pods that are already terminating come first, so that no more are deleted while they end.
	deleted := func(p *corev1.Pod) time.Time { return ptr.Deref(p.DeletionTimestamp, metav1.Time{}).Time }
	slices.SortFunc(replicas, func(p, q *corev1.Pod) int {
		return cmp.Or(deleted(q).Compare(deleted(p)), q.CreationTimestamp.Compare(p.CreationTimestamp.Time), cmp.Compare(p.UID, q.UID))
	})

	rest := slices.Clone(snap.pods)
	for _, victim := range replicas[:max(len(replicas)-retain, 0)] {
		victims = append(victims, victim)
		rest = slices.DeleteFunc(rest, func(p *corev1.Pod) bool { return p == victim })
		if reasons, _ := filter(pod, snap.withPods(rest)); len(reasons) == 0 {
			return victims
		}
	}
	return nil
}

// displaceOrReport handles a pod that would not fit even without the pods of lower priority.
func (b *Binder) displaceOrReport(ctx context.Context, pod *corev1.Pod, snap *snapshot, reasons unschedulable.Reasons, status podStatus) error {
	var victims []*corev1.Pod
	cause, found := snap.shares.Oversized(reasons.Has(unschedulable.TooManyPods))
	if found {
		victims = extraReplicas(pod, snap, cause)
	}

	switch {
	case len(victims) == 0:
		return b.report(ctx, pod, status)
	case ptr.Deref(pod.Spec.PreemptionPolicy, corev1.PreemptLowerPriority) == corev1.PreemptNever:
		return b.report(ctx, pod, status.with(preemptionNever))
	case !b.preemption:
		remedy := fmt.Sprintf(` %s fills the node; scale it down, or set "preemption: true" in the node's configuration.`, cause)
		return b.report(ctx, pod, status.with(remedy))
	}

	errDelete := b.deleteVictims(ctx, pod, snap, victims)
	snap.nominated = append(snap.nominated, pod)
	status = status.with(fmt.Sprintf(" preemption: waiting for extra pods of %s to terminate.", cause))
	status.nominated = true
	return errors.Join(errDelete, b.report(ctx, pod, status))
}
