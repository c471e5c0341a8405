package apps

import (
	"context"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/apps/writers"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// A dataWaitCheck finds the servers whose serving pod an edit would stop, only for the new pod to wait for the data
// of another workload.
type dataWaitCheck struct {
	edit rollout.Edit
	// sources are the documents that the edit applies, in which a chart is its HelmChart.
	sources []manifest.Document
	// interrupted is [rollout.Findings.Interrupted].
	interrupted []manifest.Document
	// declared are the servers before the edit. It may be nil.
	declared *writers.Declarations
}

// run returns the problems that hold the edit.
func (k dataWaitCheck) run(ctx context.Context, data *datacheck.Checker) ([]manifest.Problem, error) {
	cluster := data.Cluster
	if cluster.OneWriter == nil || !cluster.OneWriter() || !rollout.HasData(k.interrupted) {
		return nil, nil
	}
	s, err := cluster.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	dirs, err := data.Directories(ctx, slices.Concat(k.edit.Expected, k.edit.After))
	if err != nil {
		return nil, err
	}
	return k.problems(s, dirs), nil
}

func (k dataWaitCheck) problems(s *rollout.Snapshot, dirs poddata.Directories) []manifest.Problem {
	before, after := k.declarations(s)
	conflicts := writers.Conflicts(after, dirs)

	var problems []manifest.Problem
	for _, d := range k.interrupted {
		key := workloadKey(d.Key)
		// With its present version in place of the new one, the conflicts show which data the server has already.
		unchanged := &writers.Declarations{Workloads: maps.Clone(after.Workloads), Releases: before.Releases}
		unchanged.Workloads[key] = before.Workloads[key]
		earlier := writers.Conflicts(unchanged, dirs)

		i := slices.IndexFunc(conflicts, func(c writers.Conflict) bool {
			other, existed := before.Workloads[c.Other]
			if c.Workload != key || !existed || s.WaitsForData(other.Key) {
				return false
			}
			if !slices.Contains(earlier, c) {
				return true
			}
			// The server keeps its data from a newcomer, but not from a pod that runs there too.
			return s.HasReadyPod(other.Key) && !slices.ContainsFunc(k.edit.Changed(), func(e manifest.Edit) bool { return e.New.Key == other.Key })
		})
		if i >= 0 {
			message := "its pod would be stopped, and the new pod would wait, because " + conflicts[i].Cause()
			problems = append(problems, d.Problem(manifest.ReasonNotApplied, "", message, conflicts[i].Remedy()))
		}
	}
	return problems
}

// declarations returns all servers before and after the edit, including those that kubectl has created and static pods.
func (k dataWaitCheck) declarations(s *rollout.Snapshot) (before, after *writers.Declarations) {
	before = &writers.Declarations{Workloads: map[workload.Key]writers.Declaration{}, Releases: map[types.NamespacedName]map[string]string{}}
	staticPods := slices.DeleteFunc(slices.Clone(k.edit.Others), func(d manifest.Document) bool { return !rollout.IsStaticPod(d.Key) })
	for _, d := range slices.Concat(s.ServingServers(), staticPods) {
		before.Workloads[workloadKey(d.Key)] = writers.Declaration{Document: d}
	}
	if k.declared != nil {
		maps.Copy(before.Workloads, k.declared.Workloads)
		maps.Copy(before.Releases, k.declared.Releases)
	}

	after = &writers.Declarations{Workloads: maps.Clone(before.Workloads), Releases: maps.Clone(before.Releases)}
	for _, d := range k.edit.Removed() {
		delete(after.Workloads, workloadKey(d.Key))
	}
	charts := slices.DeleteFunc(slices.Clone(k.sources), func(d manifest.Document) bool { return !helmchart.IsChart(d) })
	for _, chart := range charts {
		after.Releases[helmchart.Release(chart)] = chart.Meta().GetAnnotations()
	}
	for _, d := range k.edit.After {
		if !rollout.IsServer(d.Key) {
			continue
		}
		declaration := writers.Declaration{Document: d}
		if _, isWritten := rollout.Find(k.sources, d.Key); !isWritten && len(charts) > 0 {
			// A rendered object has the position of its HelmChart.
			i := slices.IndexFunc(charts, func(chart manifest.Document) bool { return chart.File == d.File && chart.Line == d.Line })
			declaration.Release = helmchart.Release(charts[max(i, 0)])
		}
		after.Workloads[workloadKey(d.Key)] = declaration
	}
	return before, after
}

func workloadKey(key manifest.Key) workload.Key {
	return workload.Key{Kind: key.Kind, Namespace: key.Namespace, Name: key.Name}
}
