package history

import (
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/history/archive"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// addWorkloadsLocked records the sum of each workload's measured pods.
func (r *Recorder) addWorkloadsLocked(node string, snapshot *store.Snapshot, now time.Time) {
	type workloadSum struct {
		store.Usage
		activity       store.ActivityRates
		activityWindow time.Duration
	}
	sums := map[archive.Key]workloadSum{}
	for i := range snapshot.Pods {
		sampled := &snapshot.Pods[i]
		o, known := r.inventory.Get(sampled.Namespace, sampled.Name)
		total, ok := sampled.Total()
		isOnNode := known && o.Node.Value() == node
		isFullyMeasured := isOnNode && ok && o.Unmeasured(sampled.Has) == ""
		if !isFullyMeasured {
			continue
		}
		k := workloadKey(o.Namespace, recurring(o.Workload(), now))
		if !isValidWorkload(k) {
			continue
		}
		sum, seen := sums[k]
		if !seen {
			sum.activity = store.NoActivityRates()
		}
		sum.CPU = inventory.Sum(sum.CPU, total.CPU)
		sum.Memory = inventory.Sum(sum.Memory, total.Memory)
		sum.UnixMilli = max(sum.UnixMilli, total.UnixMilli)
		sum.Window = max(sum.Window, total.Window)
		sum.activity = sum.activity.Plus(sampled.Activity.Rates())
		sum.activityWindow = max(sum.activityWindow, sampled.Activity.RatesWindow())
		sums[k] = sum
	}

	for k, sum := range sums {
		u := ensure(r.persistence.workloads, k)
		u.add(sum.Usage)
		u.activity.add(sum.activity, sum.UnixMilli, sum.activityWindow)
	}
}

func workloadKey(namespace string, w v1alpha1.Workload) archive.Key {
	return archive.Key{Kind: w.Kind, Namespace: namespace, Name: w.Name}
}

// isValidWorkload reports whether a pod's owner can be a key of the archive. The API accepts any text in an owner
// reference, which could otherwise pose as the node or as another namespace's object, or fill the archive.
func isValidWorkload(k archive.Key) bool {
	isReserved := !isWorkload(k) || k.Kind == kindContainer
	return !isReserved && workload.Key{Kind: k.Kind, Name: k.Name}.IsValid() && !strings.Contains(k.Kind, "\x00")
}

// recurring returns the CronJob of a Job, and any other workload unchanged. It needs no watch of
// Jobs: the controller names each after its CronJob and its scheduled time, in minutes.
func recurring(w v1alpha1.Workload, now time.Time) v1alpha1.Workload {
	const maxAge = 365 * 24 * time.Hour
	if dash := strings.LastIndex(w.Name, "-"); w.Kind == "Job" && dash > 0 {
		minutes, err := strconv.ParseInt(w.Name[dash+1:], 10, 32)
		if err == nil && now.Sub(time.Unix(minutes*60, 0)).Abs() < maxAge {
			return v1alpha1.Workload{Kind: "CronJob", Name: w.Name[:dash]}
		}
	}
	return w
}

// Workload returns the history of all pods that a workload has had, or nil if there is none in the
// window. Only a persistent Recorder has any.
func (r *Recorder) Workload(namespace string, w v1alpha1.Workload, q Query) *v1alpha1.History {
	if r.persistence == nil {
		return nil
	}
	k := workloadKey(namespace, w)
	if q.IsLong() {
		return r.longHistory(k, q, func() (all quantities) {
			if u := r.persistence.workloads[k]; u != nil {
				all = u.quantities()
			}
			return all
		})
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	return q.history(r.persistence.workloads[k], nil)
}

// Workloads returns, by namespace, the workloads that may have history in the window, and the node
// on which they ran.
func (r *Recorder) Workloads(q Query) (byNamespace map[string][]v1alpha1.Workload, node string) {
	if r.persistence == nil {
		return nil, ""
	}
	keys := map[archive.Key]bool{}
	if q.IsLong() {
		archived, _ := r.scanArchive(q, true)
		for k := range archived {
			keys[k] = true
		}
	}

	r.mu.RLock()
	for k := range r.persistence.workloads {
		keys[k] = true
	}
	r.mu.RUnlock()
	byNamespace = map[string][]v1alpha1.Workload{}
	for k := range keys {
		byNamespace[k.Namespace] = append(byNamespace[k.Namespace], v1alpha1.Workload{Kind: k.Kind, Name: k.Name})
	}
	return byNamespace, r.persistence.node
}
