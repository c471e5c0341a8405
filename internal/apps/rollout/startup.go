package rollout

import (
	"cmp"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// startupTime is how soon a program exits if it rejects its configuration.
const startupTime = 10 * time.Second

// changesOnlyConfig reports whether the edit leaves everything of a workload's pods unchanged but the content of their
// ConfigMaps and Secrets. Neither metadata nor the names of those objects count, because charts put a checksum of
// the content in the former, and kustomize in the latter.
func (e Edit) changesOnlyConfig(effect Effect) bool {
	if effect.Foreign {
		return true
	}
	old, existed := Find(e.Before, effect.Document.Key)
	if !existed || effect.scalesUp || slices.Contains(e.Repinned, effect.Document.Key) {
		return false
	}
	before, _ := old.Pod()
	after, _ := effect.Document.Pod()
	if equality.Semantic.DeepEqual(before.Spec, after.Spec) {
		return effect.ChangesConfig
	}
	return equality.Semantic.DeepEqual(withoutConfigNames(before.Spec), withoutConfigNames(after.Spec))
}

// withoutConfigNames returns a copy of a spec in which the references to ConfigMaps and Secrets have no names.
func withoutConfigNames(original v1.PodSpec) *v1.PodSpec {
	spec := original.DeepCopy()
	// The copies of elements below share their pointers with spec.
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		for _, from := range c.EnvFrom {
			orNew(from.ConfigMapRef).Name = ""
			orNew(from.SecretRef).Name = ""
		}
		for _, env := range c.Env {
			orNew(orNew(env.ValueFrom).ConfigMapKeyRef).Name = ""
			orNew(orNew(env.ValueFrom).SecretKeyRef).Name = ""
		}
	}
	for _, v := range spec.Volumes {
		orNew(v.ConfigMap).Name = ""
		orNew(v.Secret).SecretName = ""
		for _, source := range orNew(v.Projected).Sources {
			orNew(source.ConfigMap).Name = ""
			orNew(source.Secret).Name = ""
		}
	}
	return spec
}

// orNew returns p, or a pointer to a new zero value if p is nil.
func orNew[T any](p *T) *T { return cmp.Or(p, new(T)) }

// imageIDs returns the images that the workload's containers have been started from.
func (w *workload) imageIDs() []string {
	var ids []string
	for _, pod := range w.pods() {
		for _, s := range workloads.ContainerStatuses(pod) {
			if s.ImageID != "" && !slices.Contains(ids, s.ImageID) {
				ids = append(ids, s.ImageID)
			}
		}
	}
	return ids
}

// readersOf returns the containers of a workload that get other values from ConfigMaps or Secrets after the edit.
func (e Edit) readersOf(d manifest.Document) sets.Set[string] {
	old, existed := Find(e.Before, d.Key)
	if !existed {
		old = d // a workload of another application, or a new one
	}
	keyOf := func(u podvolumes.Use) manifest.Key {
		return manifest.Key{Kind: string(u.Object.Kind), Namespace: d.Key.Namespace, Name: u.Object.Name}
	}
	hasSameValues := func(from, to podvolumes.Use) bool {
		before, wasDefined := Find(e.Before, keyOf(from))
		after, isDefined := Find(e.After, keyOf(to))
		isComparable := keyOf(from) == keyOf(to) || (wasDefined && isDefined)
		return isComparable && !changesValues(to, DataOf(before.Object), DataOf(after.Object))
	}

	readers := sets.New[string]()
	oldUses := usesByContainer(old)
	for name, uses := range usesByContainer(d) {
		if !slices.EqualFunc(oldUses[name], uses, hasSameValues) {
			readers.Insert(name)
		}
	}
	return readers
}

// usesByContainer returns the places at which each container of a workload gets values from ConfigMaps and Secrets.
func usesByContainer(d manifest.Document) map[string][]podvolumes.Use {
	pod, _ := d.Pod()
	if pod == nil {
		return nil
	}
	volumes := map[string][]podvolumes.Use{}
	for _, v := range pod.Spec.Volumes {
		volumes[v.Name] = podvolumes.VolumeUses(pod, &v)
	}

	uses := map[string][]podvolumes.Use{}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		uses[c.Name] = podvolumes.EnvUses(pod, &c)
		for _, m := range c.VolumeMounts {
			uses[c.Name] = append(uses[c.Name], volumes[m.Name]...)
		}
	}
	return uses
}

// harmlessRuns returns the runs of m.Images in a pod that have not worked with the new configuration. They do not
// read it, or have exited with an error within startupTime, or may still do so.
func (m *Member) harmlessRuns(pod *v1.Pod, now time.Time) []string {
	var ids []string
	for _, s := range workloads.ContainerStatuses(pod) {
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
