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

// vacancyTimeout is how long a vacancy lasts. A vacancy is the place of a workload's last pod after that pod
// has ended. Some controllers create the replacement only then, when a waiting pod would have taken the place.
const vacancyTimeout = 15 * time.Second

// places remembers a pod of each workload that replaces its pods.
type places map[workload.Key]place

type place struct {
	pod         *corev1.Pod
	vacantUntil time.Time // zero while the workload has a pod on the node
}

// update records the pods on the node, and sets the snapshot's vacancies.
func (p places) update(snap *snapshot, now time.Time) {
	occupied := map[workload.Key]bool{}
	for _, pod := range snap.pods {
		if key := workload.Of(pod); key.Kind != "Pod" && key.Kind != "Job" && key.Kind != "CronJob" {
			p[key] = place{pod: pod}
			occupied[key] = true
		}
	}

	for key, last := range p {
		if occupied[key] {
			continue
		}
		last.vacantUntil = cmp.Or(last.vacantUntil, now.Add(vacancyTimeout))
		if !now.Before(last.vacantUntil) {
			delete(p, key)
			continue
		}
		p[key] = last
		snap.vacancies = append(snap.vacancies, last.pod)
		snap.wakeBy(last.vacantUntil)
	}
}

// vacancyReasons returns the resources that an extra replica could only get by taking a vacancy.
func vacancyReasons(pod *corev1.Pod, snap *snapshot) []string {
	if len(snap.vacancies) == 0 || snap.shares[workload.Of(pod)].Bound == 0 {
		return nil
	}
	reserved := slices.DeleteFunc(slices.Clone(snap.vacancies), func(v *corev1.Pod) bool { return priority(v) < priority(pod) })
	return resourceReasons(pod, snap.withPods(slices.Concat(snap.pods, snap.nominated, reserved)))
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
func (b *Binder) displaceOrReport(ctx context.Context, pod *corev1.Pod, snap *snapshot, reasons []string) error {
	message := unavailable(reasons)
	var victims []*corev1.Pod
	cause, found := snap.shares.Oversized(slices.Contains(reasons, reasonPods))
	if found {
		victims = extraReplicas(pod, snap, cause)
	}

	switch {
	case len(victims) == 0:
		return b.report(ctx, pod, podStatus{message: message})
	case ptr.Deref(pod.Spec.PreemptionPolicy, corev1.PreemptLowerPriority) == corev1.PreemptNever:
		return b.report(ctx, pod, podStatus{message: message + preemptionNever})
	case !b.preemption:
		message += fmt.Sprintf(` %s fills the node; scale it down, or set "preemption: true" in the node's configuration.`, cause)
		return b.report(ctx, pod, podStatus{message: message})
	}

	errDelete := b.deleteVictims(ctx, pod, snap, victims)
	snap.nominated = append(snap.nominated, pod)
	message += fmt.Sprintf(" preemption: waiting for extra pods of %s to terminate.", cause)
	return errors.Join(errDelete, b.report(ctx, pod, podStatus{message: message, nominated: true}))
}
