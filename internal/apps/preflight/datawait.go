package preflight

import (
	"context"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/apps/writers"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// checkDataWaits holds an edit that would stop a serving pod, only for the new pod to wait for the data of another workload.
func (r *run) checkDataWaits(ctx context.Context) error {
	hasData := func(next *replacement) bool { return rollout.HasData([]manifest.Document{next.doc}) }
	if !r.Settings.EnforcesOneWriter() || !slices.ContainsFunc(r.interrupted, hasData) {
		return nil
	}
	dirs, err := r.Data.Directories(ctx, slices.Concat(r.Expected, r.After))
	if err != nil {
		return err
	}
	before, after := r.declarations()
	running := r.undeclaredPods()
	conflicts := writers.Conflicts(after, running, dirs)
	if len(conflicts) == 0 {
		return nil
	}

	for _, next := range r.interrupted {
		key := rollout.WorkloadKey(next.doc.Key)
		// With its present version in place of the new one, the conflicts show which data the workload has already.
		unchanged := &writers.Declarations{Workloads: maps.Clone(after.Workloads), Releases: before.Releases}
		unchanged.Workloads[key] = before.Workloads[key]
		earlier := writers.Conflicts(unchanged, running, dirs)

		i := slices.IndexFunc(conflicts, func(c writers.Conflict) bool {
			other, existed := before.Workloads[c.Other]
			if c.Workload != key || !existed || r.snapshot.WaitsForData(other.Key) {
				return false
			}
			if !slices.Contains(earlier, c) {
				return true
			}
			// The workload keeps its data from a newcomer, but not from a pod that runs there too.
			return r.snapshot.HasReadyPod(other.Key) && !slices.ContainsFunc(r.Changed(), func(e manifest.Edit) bool { return e.New.Key == other.Key })
		})
		if i >= 0 {
			message := "its pod would be stopped, and the new pod would wait, because " + conflicts[i].Cause()
			r.hold(next.doc, "", message, conflicts[i].Remedy())
		}
	}
	return nil
}

// undeclaredPods returns the running pods of each serving workload that is in no application. Only these pods show
// which data it has: any user can put a host path or a foreign volume into a template, whose pods then never run.
func (r *run) undeclaredPods() map[workload.Key][]*v1.Pod {
	running := map[workload.Key][]*v1.Pod{}
	for _, d := range r.snapshot.ServingWorkloads() {
		for _, pod := range r.snapshot.PodsOf(d.Key) {
			if workload.IsActive(pod) && (pod.Status.Phase == v1.PodRunning || podutil.IsPodReady(pod)) {
				key := rollout.WorkloadKey(d.Key)
				running[key] = append(running[key], pod)
			}
		}
	}

	for _, d := range slices.Concat(r.Before, r.After) {
		delete(running, rollout.WorkloadKey(d.Key))
	}
	if r.Declared != nil {
		for key := range r.Declared.Workloads {
			delete(running, key)
		}
	}
	return running
}

// declarations returns all workloads before and after the edit, including those that kubectl has created and static pods.
func (r *run) declarations() (before, after *writers.Declarations) {
	before = &writers.Declarations{Workloads: map[workload.Key]writers.Declaration{}, Releases: map[types.NamespacedName]map[string]string{}}
	staticPods := slices.DeleteFunc(slices.Clone(r.Others), func(d manifest.Document) bool { return !rollout.IsStaticPod(d.Key) })
	for _, d := range slices.Concat(r.snapshot.ServingWorkloads(), staticPods) {
		before.Workloads[rollout.WorkloadKey(d.Key)] = writers.Declaration{Document: d}
	}
	if r.Declared != nil {
		maps.Copy(before.Workloads, r.Declared.Workloads)
		maps.Copy(before.Releases, r.Declared.Releases)
	}

	after = &writers.Declarations{Workloads: maps.Clone(before.Workloads), Releases: maps.Clone(before.Releases)}
	for _, d := range r.Removed() {
		delete(after.Workloads, rollout.WorkloadKey(d.Key))
	}
	charts := slices.DeleteFunc(slices.Clone(r.Sources), func(d manifest.Document) bool { return !helmchart.IsChart(d) })
	for _, chart := range charts {
		after.Releases[helmchart.Release(chart)] = chart.Meta().GetAnnotations()
	}
	for _, d := range r.After {
		if !rollout.IsLongRunning(d.Key) {
			continue
		}
		declaration := writers.Declaration{Document: d}
		if _, isWritten := rollout.Find(r.Sources, d.Key); !isWritten && len(charts) > 0 {
			// A rendered object has the position of its HelmChart.
			i := slices.IndexFunc(charts, func(chart manifest.Document) bool { return chart.File == d.File && chart.Line == d.Line })
			declaration.Release = helmchart.Release(charts[max(i, 0)])
		}
		after.Workloads[rollout.WorkloadKey(d.Key)] = declaration
	}
	return before, after
}
