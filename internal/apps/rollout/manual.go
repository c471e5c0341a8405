package rollout

import (
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// HasRunningJob reports whether a CronJob has a Job whose containers have started, and that has not ended.
func (s *Snapshot) HasRunningJob(key manifest.Key) bool {
	isAtWork := func(pod *v1.Pod) bool { return kubeworkload.IsActive(pod) && len(runsOf(pod)) > 0 }
	return key.Kind == kindCronJob && slices.ContainsFunc(s.PodsOf(key), isAtWork)
}

// HasManualUpdates reports whether the controller of a workload leaves outdated pods to the owner, as with a paused
// Deployment, the strategy OnDelete or a partition.
func HasManualUpdates(obj runtime.Object) bool {
	switch obj := obj.(type) {
	case *appsv1.Deployment:
		return obj.Spec.Paused
	case *appsv1.StatefulSet:
		return obj.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType || partitionOf(obj) > 0
	case *appsv1.DaemonSet:
		return obj.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType
	default:
		return false
	}
}

// awaitsOwner reports whether a workload has no pod of its present template, and gets none until the owner acts.
func (w *workload) awaitsOwner() bool {
	if !w.manual || w.stale || w.desired == 0 || slices.ContainsFunc(w.current, kubeworkload.IsActive) {
		return false
	}
	if _, isPaused := w.object.(*appsv1.Deployment); isPaused {
		return true
	}
	partition := partitionOf(w.object)
	return countActive(w.previous) >= w.desired && (partition == 0 || partition >= w.desired)
}

// ownerWait returns what a workload that [workload.awaitsOwner] waits for.
func (w *workload) ownerWait(object health.Object) Wait {
	wait := Wait{Object: object, Message: "no pod has run its new template, because "}
	switch {
	case object.Kind == kindDeployment:
		wait.Message += "its rollout is paused"
		wait.Remedy = shellword.Remedyf("run %q, or remove spec.paused if its manifest sets that",
			shellword.Command("holdfast kubectl rollout resume", "deployment/"+object.Name).Flag("-n", object.Namespace))
	case partitionOf(w.object) > 0:
		wait.Message += "its partition excludes all pods"
		wait.Remedy = "lower spec.updateStrategy.rollingUpdate.partition"
	default:
		pod := slices.MaxFunc(w.previous, func(a, b *v1.Pod) int { return strings.Compare(a.Name, b.Name) })
		wait.Message += "its update strategy is OnDelete"
		wait.Remedy = shellword.Remedyf("to replace a pod, run %q", shellword.Command("holdfast kubectl delete pod", pod.Name).Flag("-n", pod.Namespace))
	}
	return wait
}

// partitionOf returns the number of a StatefulSet's pods that keep their template, or 0 for any other object.
func partitionOf(obj any) int32 {
	if set, ok := obj.(*appsv1.StatefulSet); ok && set.Spec.UpdateStrategy.RollingUpdate != nil {
		return ptr.Deref(set.Spec.UpdateStrategy.RollingUpdate.Partition, 0)
	}
	return 0
}

// KubectlFields returns the fields of an object's spec that only kubectl has set, in commands since a time.
// It omits the annotation of "kubectl rollout restart", which has no lasting effect.
func KubectlFields(obj metav1.Object, since time.Time) []string {
	kubectl, others := fieldpath.NewSet(), fieldpath.NewSet()
	for _, entry := range obj.GetManagedFields() {
		fields := fieldpath.NewSet()
		if entry.FieldsV1 == nil || fields.FromJSON(strings.NewReader(entry.FieldsV1.GetRawString())) != nil {
			continue // the API server has validated the entry
		}
		// The entry of "kubectl scale" has no time.
		isRecent := entry.Time == nil || !entry.Time.Time.Before(since.Truncate(time.Second))
		if strings.HasPrefix(entry.Manager, "kubectl") && isRecent {
			kubectl = kubectl.Union(fields)
		} else {
			others = others.Union(fields)
		}
	}

	var paths []string
	for field := range kubectl.Leaves().Difference(others.Leaves()).All() {
		path := strings.TrimPrefix(field.String(), ".")
		if strings.HasPrefix(path, "spec.") && !strings.HasSuffix(path, "/restartedAt") {
			paths = append(paths, path)
		}
	}
	return paths
}
