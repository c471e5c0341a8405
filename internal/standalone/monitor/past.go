package monitor

import (
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// WithExits merges the failed exits of the last week into the past problems, the most recent first. A crash
// loop is one entry.
func WithExits(past []control.PastProblem, exits []journal.Exit, now time.Time) []control.PastProblem {
	// The warnings about these exits would only repeat them.
	past = slices.DeleteFunc(slices.Clone(past), func(p control.PastProblem) bool { return p.Code == health.ContainerCrashed })
	for _, e := range journal.Entries(exits) {
		if !e.Failed() || now.Sub(e.Ended) > retention {
			continue
		}
		past = append(past, control.PastProblem{
			Problem: health.Problem{
				Code: health.ContainerCrashed, Severity: health.Warning, Object: e.Workload(), Pod: e.Pod, Message: e.Summary(), Since: e.First,
			},
			Until: slices.MaxFunc([]time.Time{e.First, e.Ended}, time.Time.Compare), // Replicas are recorded in any order.
			Exit: &control.Exit{
				Container: e.Container, Image: e.Image, ImageID: e.ImageID, Code: e.ExitCode, Signal: e.Signal, EndedBy: string(e.EndedBy), Count: e.Count,
				Runs: runsOf(e, exits),
			},
		})
	}
	slices.SortStableFunc(past, func(a, b control.PastProblem) int { return b.Until.Compare(a.Until) })
	return past
}

// runsOf returns the runs of the series that ends with last.
func runsOf(last journal.Exit, exits []journal.Exit) (runs []control.Run) {
	for _, e := range exits {
		if e.First.Equal(last.First) && e.Container == last.Container && e.Workload() == last.Workload() {
			runs = append(runs, control.Run{Pod: e.Pod, Ended: e.Ended})
		}
	}
	return runs
}
