package binder

import (
	"context"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// vacancyTimeout is how long a vacancy lasts. A vacancy is the place of a workload's pod after that pod has ended.
// Some controllers create the replacement only then, when a waiting pod would have taken the place. The time begins
// once no pod of the workload is terminating: the strategy Recreate waits for the slowest pod, and a StatefulSet
// until its pod has left the API. Nor does it begin while the place is among [Config.KeptPlaces].
const vacancyTimeout = 15 * time.Second

// A PlaceKeeper returns the places that deleted workloads keep, because they will return. It waits until they are known.
type PlaceKeeper func(context.Context) (workload.Places, error)

// places remembers the pods on the node of the workloads that replace their pods.
type places map[types.UID]place

type place struct {
	pod         *corev1.Pod
	vacantUntil time.Time // zero while the pod is on the node
	// isExtended is set if the vacancy's time had not begun at the last update.
	isExtended bool
}

// restore adds the kept places whose pods ended before the agent started, and those that have passed to
// another workload.
func (p places) restore(kept workload.Places) {
	for _, k := range kept {
		if last, known := p[k.PodUID]; !known || workload.Of(last.pod) != k.Workload {
			p[k.PodUID] = place{pod: k.Pod()}
		}
	}
}

// update records the pods on the node, and the end of the others. A victim of preemption loses its place.
// extends reports whether the time of a workload's vacancies must not begin yet.
func (p places) update(pods []*corev1.Pod, extends func(workload.Key) bool, preempted map[types.UID]bool, now time.Time) {
	for uid, last := range p {
		if !last.isVacant() || last.isExtended {
			last.vacantUntil = now.Add(vacancyTimeout)
		}
		last.isExtended = extends(workload.Of(last.pod))
		p[uid] = last
	}
	for _, pod := range pods {
		if kind := workload.Of(pod).Kind; kind == "Pod" || kind == "Job" || kind == "CronJob" || preempted[pod.UID] || isVictim(pod) {
			delete(p, pod.UID)
		} else {
			p[pod.UID] = place{pod: pod}
		}
	}
	maps.DeleteFunc(p, func(_ types.UID, last place) bool { return last.isVacant() && !now.Before(last.vacantUntil) })
}

func (p place) isVacant() bool { return !p.vacantUntil.IsZero() }

func terminatingWorkloads(pods []*corev1.Pod) sets.Set[workload.Key] {
	keys := sets.New[workload.Key]()
	for _, pod := range pods {
		if pod.DeletionTimestamp != nil {
			keys.Insert(workload.Of(pod))
		}
	}
	return keys
}

func isVictim(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget && c.Reason == corev1.PodReasonPreemptionByScheduler
	})
}

// reserve sets the snapshot's vacancies. A workload has no more of them than it needs for its desired pods. If it
// desires none, a pending pod may succeed it, as after a rename.
func (p places) reserve(snap *snapshot, pending []*corev1.Pod, mayReserve func(workload.Key) bool, desiredPods func(workload.Key) int) {
	desired, reserved := map[workload.Key]int{}, map[workload.Key]int{}
	for _, uid := range slices.Sorted(maps.Keys(p)) {
		last := p[uid]
		key := workload.Of(last.pod)
		if !last.isVacant() || !mayReserve(key) {
			continue
		}
		if _, known := desired[key]; !known {
			desired[key] = desiredPods(key)
		}

		if snap.shares[key].Bound+reserved[key] < desired[key] {
			reserved[key]++
			snap.vacancies = append(snap.vacancies, last.pod)
			snap.wakeBy(last.vacantUntil)
		} else if i := slices.IndexFunc(pending, last.isSucceededBy); i >= 0 && desired[key] == 0 {
			successor := *last.pod
			successor.ObjectMeta = pending[i].ObjectMeta
			successor.UID = uid
			snap.vacancies = append(snap.vacancies, &successor)
			snap.wakeBy(last.vacantUntil)
		}
	}
}

// isSucceededBy reports whether a pod writes the data or needs a host port of the place's pod.
func (p place) isSucceededBy(pod *corev1.Pod) bool {
	data := poddata.Written(p.pod.Namespace, &p.pod.Spec)
	shared := poddata.Directories(nil).Shared(data, poddata.Written(pod.Namespace, &pod.Spec))
	return len(shared) > 0 || portsConflict(pod, []*corev1.Pod{p.pod})
}

// fill ends a vacancy of the workload of a pod that has been bound.
func (p places) fill(pod *corev1.Pod, snap *snapshot) {
	if i := snap.vacancyOf(pod); i >= 0 {
		delete(p, snap.vacancies[i].UID)
		snap.vacancies = slices.Delete(snap.vacancies, i, i+1)
	}
}

// vacancyOf returns the index of a vacancy of a pod's workload, or -1.
func (snap *snapshot) vacancyOf(pod *corev1.Pod) int {
	return slices.IndexFunc(snap.vacancies, func(v *corev1.Pod) bool { return workload.Of(v) == workload.Of(pod) })
}

// vacanciesAgainst returns the vacancies that a pod must leave free. A pod that has one itself waits for no other,
// so that workloads can trade resources in one edit.
func (snap *snapshot) vacanciesAgainst(pod *corev1.Pod) []*corev1.Pod {
	if snap.vacancyOf(pod) >= 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(snap.vacancies), func(v *corev1.Pod) bool { return priority(v) < priority(pod) })
}

// mayReserve returns a function that reports whether a workload's vacancies count. In a namespace with a
// ResourceQuota, only kept places do. A quota does not count vacancies, so its namespace could otherwise reserve the
// whole node by creating and deleting pods. Quotas are needed too rarely to be watched.
func (b *Binder) mayReserve(ctx context.Context, kept workload.Places) func(workload.Key) bool {
	hasQuota := map[string]bool{}
	return func(key workload.Key) bool {
		if kept.Count(key) > 0 {
			return true
		}
		if _, known := hasQuota[key.Namespace]; !known {
			// After an error the vacancy counts, until the next reconciliation asks again.
			quotas, err := b.client.CoreV1().ResourceQuotas(key.Namespace).List(ctx, metav1.ListOptions{Limit: 1})
			hasQuota[key.Namespace] = err == nil && len(quotas.Items) > 0
		}
		return !hasQuota[key.Namespace]
	}
}

// desiredPods returns how many pods a workload asks for, or 1 if that is unknown. One that keeps places asks for
// those. Workloads are needed too rarely to be watched.
func (b *Binder) desiredPods(ctx context.Context, key workload.Key, kept workload.Places) int {
	if n := kept.Count(key); n > 0 {
		return n
	}
	var object metav1.Object
	var replicas *int32
	var err error
	apps := b.client.AppsV1()
	switch key.Kind {
	case "Deployment":
		d, errGet := apps.Deployments(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
		object, replicas, err = d, d.Spec.Replicas, errGet
	case "StatefulSet":
		s, errGet := apps.StatefulSets(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
		object, replicas, err = s, s.Spec.Replicas, errGet
	case "ReplicaSet":
		s, errGet := apps.ReplicaSets(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
		object, replicas, err = s, s.Spec.Replicas, errGet
	case "DaemonSet":
		object, err = apps.DaemonSets(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	default:
		return 1
	}
	if apierrors.IsNotFound(err) || err == nil && object.GetDeletionTimestamp() != nil {
		return 0
	}
	return int(ptr.Deref(replicas, 1))
}
