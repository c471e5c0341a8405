package rollout

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/sets"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// riskOf describes the data that a new container of a workload could change, or returns "". A container
// reaches its own volumes. A new image may also bring a migration for the application's database;
// shared describes that volume.
func (e Edit) riskOf(effect Effect, shared string) string {
	if own := storageOf([]manifest.Document{effect.Document}); own != "" || effect.Foreign {
		return own
	}
	old, _ := Find(e.Before, effect.Document.Key)
	if slices.Contains(e.Repinned, effect.Document.Key) || !imageNames(old).IsSuperset(imageNames(effect.Document)) {
		return shared
	}
	return ""
}

// task names what an edit starts that could change data anywhere, or returns "". A Job may migrate the
// database of another application, and so may the controller of a custom resource.
func (e Edit) task() string {
	for _, c := range e.Written() {
		if startsJob(c) || changesCustomSpec(c) {
			return c.New.Key.String()
		}
	}
	return e.Hook
}

// mayHaveChangedData follows the name of a task in [Trial.Ran].
const mayHaveChangedData = " may have changed data"

func startsJob(c manifest.Edit) bool {
	old, existed := c.Old.Object.(*batchv1.Job)
	return IsJob(c.New.Key) && (!existed || isSuspended(old) || changesTemplate(c))
}

func changesCustomSpec(c manifest.Edit) bool {
	before, wasCustom := c.Old.Object.(*unstructured.Unstructured)
	after, isCustom := c.New.Object.(*unstructured.Unstructured)
	if !wasCustom || !isCustom {
		return false
	}
	return !equality.Semantic.DeepEqual(before.Object["spec"], after.Object["spec"])
}

// storageOf describes the first data that the pods of the documents can write, or returns "".
func storageOf(docs []manifest.Document) string {
	for _, m := range MountsOf(docs...) {
		if m.WritesData() {
			return string(m.Location)
		}
	}
	return ""
}

// MayWrite reports whether a workload has a pod that has not ended, or may get one at any time.
func (s *Snapshot) MayWrite(key manifest.Key) bool {
	w := s.workloadOf(key)
	if cronJob, ok := w.object.(*batchv1.CronJob); ok && !ptr.Deref(cronJob.Spec.Suspend, false) {
		return true
	}
	return w.desired > 0 || slices.ContainsFunc(w.pods(), func(pod *v1.Pod) bool { return !podutil.IsPodTerminal(pod) })
}

// SpecsOf returns the pod spec of a document, or one for each replica if the replicas have their own claims.
func SpecsOf(d manifest.Document) []*v1.PodSpec {
	pod, _ := d.Pod()
	if pod == nil {
		return nil
	}
	set, ok := d.Object.(*appsv1.StatefulSet)
	if !ok || len(set.Spec.VolumeClaimTemplates) == 0 {
		return []*v1.PodSpec{&pod.Spec}
	}

	var specs []*v1.PodSpec
	for replica := range max(ReplicasOf(d), 1) {
		specs = append(specs, poddata.ReplicaSpec(set, replica))
	}
	return specs
}

// MountsOf returns the mounts of all [SpecsOf] the documents.
func MountsOf(docs ...manifest.Document) []poddata.Mount {
	var mounts []poddata.Mount
	for _, d := range docs {
		for _, spec := range SpecsOf(d) {
			mounts = append(mounts, poddata.Mounts(d.Key.Namespace, spec)...)
		}
	}
	return mounts
}

// ClaimsOf returns the claims that the pods of the documents need, even if no container mounts them.
func ClaimsOf(docs []manifest.Document) sets.Set[manifest.Key] {
	claims := sets.New[manifest.Key]()
	for _, d := range docs {
		for _, spec := range SpecsOf(d) {
			for _, name := range kubeworkload.PersistentClaims(spec) {
				claims.Insert(manifest.Key{Kind: kindClaim, Namespace: d.Key.Namespace, Name: name})
			}
		}
	}
	return claims
}

// HasData reports whether the pods of the documents can write data.
func HasData(docs []manifest.Document) bool { return storageOf(docs) != "" }

// HostPathsOf returns the hostPath volumes that the pods of a document can write to, also those of the host's system.
func HostPathsOf(d manifest.Document) []string {
	paths := sets.New[string]()
	for _, m := range MountsOf(d) {
		if m.Volume.HostPath != nil && m.Writable {
			paths.Insert(m.Volume.HostPath.Path)
		}
	}
	return sets.List(paths)
}
