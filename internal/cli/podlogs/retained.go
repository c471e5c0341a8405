package podlogs

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// LastFailure returns the last exits of the pod that failed last. exits and pods are those of one workload,
// oldest first. It returns none if the previous runs of the pods, whose logs the API has in full, are the
// better explanation. earlier names the other pods of exits, newest first.
func LastFailure(exits []journal.Exit, pods []*v1.Pod) (last []journal.Exit, earlier []string) {
	if len(exits) == 0 {
		return nil, nil
	}
	newest := exits[len(exits)-1]
	if isOutdated(newest, pods) {
		return nil, nil
	}
	for _, exit := range slices.Backward(exits) {
		repeats := func(later journal.Exit) bool {
			return later.Container == exit.Container && later.Failed() == exit.Failed()
		}
		switch {
		case exit.PodUID == newest.PodUID && !slices.ContainsFunc(last, repeats):
			last = slices.Insert(last, 0, exit)
		case exit.Pod != newest.Pod && !slices.Contains(earlier, exit.Pod):
			earlier = append(earlier, exit.Pod)
		}
	}
	return last, earlier
}

// isOutdated reports whether an exit is the previous run of one of the pods, or precedes such a run by more
// than a week. A later run that the journal lacks has not failed, as when a reboot has ended it.
func isOutdated(exit journal.Exit, pods []*v1.Pod) bool {
	const week = 7 * 24 * time.Hour
	for _, pod := range pods {
		for _, status := range workloads.ContainerStatuses(pod) {
			run := status.LastTerminationState.Terminated
			if run != nil && (strings.HasSuffix(run.ContainerID, "://"+exit.ContainerID) || run.FinishedAt.Sub(exit.Ended) > week) {
				return true
			}
		}
	}
	return false
}
