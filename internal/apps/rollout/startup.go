package rollout

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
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

// readersOf returns the containers of a workload that get values from a ConfigMap or Secret that the edit changes.
func (e Edit) readersOf(d manifest.Document) sets.Set[string] {
	isChanged := func(u podvolumes.Use) bool {
		key := manifest.Key{Kind: string(u.Object.Kind), Namespace: d.Key.Namespace, Name: u.Object.Name}
		before, _ := Find(e.Before, key)
		after, _ := Find(e.After, key)
		return changesValues(u, DataOf(before.Object), DataOf(after.Object))
	}

	pod, _ := d.Pod()
	volumes := map[string][]podvolumes.Use{}
	for _, v := range pod.Spec.Volumes {
		volumes[v.Name] = podvolumes.VolumeUses(pod, &v)
	}

	readers := sets.New[string]()
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		uses := podvolumes.EnvUses(pod, &c)
		for _, m := range c.VolumeMounts {
			uses = append(uses, volumes[m.Name]...)
		}
		if slices.ContainsFunc(uses, isChanged) {
			readers.Insert(c.Name)
		}
	}
	return readers
}

// harmlessRuns returns the runs of m.Images in a pod that have not worked with the new configuration. They do not
// read it, or have exited with an error within startupTime, or may still do so.
func (m *Member) harmlessRuns(pod *v1.Pod, now time.Time) []string {
	var ids []string
	for _, s := range containerStatuses(pod) {
		if !slices.Contains(m.Images, s.ImageID) {
			continue
		}
		isUnchanged := !slices.Contains(m.Readers, s.Name)
		if run := s.State.Running; run != nil && (isUnchanged || now.Sub(run.StartedAt.Time) <= startupTime) {
			ids = append(ids, s.ContainerID)
		}
		for _, exit := range []*v1.ContainerStateTerminated{s.State.Terminated, s.LastTerminationState.Terminated} {
			if exit != nil && (isUnchanged || failedInStartup(exit)) {
				ids = append(ids, exit.ContainerID)
			}
		}
	}
	return ids
}

func failedInStartup(exit *v1.ContainerStateTerminated) bool {
	const firstSignalCode = 128
	return exit.ExitCode > 0 && exit.ExitCode < firstSignalCode && exit.FinishedAt.Sub(exit.StartedAt.Time) <= startupTime
}
