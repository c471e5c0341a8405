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
		rolling := obj.Spec.UpdateStrategy.RollingUpdate
		return obj.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType || (rolling != nil && ptr.Deref(rolling.Partition, 0) > 0)
	case *appsv1.DaemonSet:
		return obj.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType
	default:
		return false
	}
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
