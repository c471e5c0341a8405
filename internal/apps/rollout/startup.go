package rollout

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
)

// startupTime is how soon a program exits if it rejects its configuration.
const startupTime = 10 * time.Second

// changesOnlyConfig reports whether the edit leaves everything of a workload's pods unchanged but the content of their
// ConfigMaps and Secrets. Metadata does not count, because charts put a checksum of that content there.
func (e Edit) changesOnlyConfig(effect effect) bool {
	if effect.foreign {
		return true
	}
	old, existed := Find(e.Before, effect.doc.Key)
	if !existed || effect.scalesUp || slices.Contains(e.Repinned, effect.doc.Key) {
		return false
	}
	before, _ := old.Pod()
	after, _ := effect.doc.Pod()
	return effect.changesConfig && equality.Semantic.DeepEqual(before.Spec, after.Spec)
}

// imageIDs returns the images that the workload's containers have been started from.
func (w *workload) imageIDs() []string {
	var ids []string
	for _, pod := range w.pods() {
		for _, s := range containerStatuses(pod) {
			if s.ImageID != "" && !slices.Contains(ids, s.ImageID) {
				ids = append(ids, s.ImageID)
			}
		}
	}
	return ids
}

// startupsOf returns the runs of a pod that have one of the images, and have not come past their startup: they
// have exited with an error within startupTime, or may still do so.
func startupsOf(pod *v1.Pod, imageIDs []string, now time.Time) []string {
	const firstSignalCode = 128

	var ids []string
	for _, s := range containerStatuses(pod) {
		if !slices.Contains(imageIDs, s.ImageID) {
			continue
		}
		if run := s.State.Running; run != nil && now.Sub(run.StartedAt.Time) <= startupTime {
			ids = append(ids, s.ContainerID)
		}
		for _, exit := range []*v1.ContainerStateTerminated{s.State.Terminated, s.LastTerminationState.Terminated} {
			isError := exit != nil && exit.ExitCode > 0 && exit.ExitCode < firstSignalCode
			if isError && exit.FinishedAt.Sub(exit.StartedAt.Time) <= startupTime {
				ids = append(ids, exit.ContainerID)
			}
		}
	}
	return ids
}
