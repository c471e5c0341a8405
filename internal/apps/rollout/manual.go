package rollout

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Object returns a workload as it is in the API, or nil.
func (s *Snapshot) Object(object health.Object) metav1.Object {
	if w := s.workloads[object]; w != nil {
		return w.object
	}
	return nil
}

// IsScaledToZero reports whether a Deployment or StatefulSet has no replicas.
func (s *Snapshot) IsScaledToZero(object health.Object) bool {
	w := s.workloads[object]
	return w != nil && w.desired == 0 && (object.Kind == kindDeployment || object.Kind == kindStatefulSet)
}

// HasRunningJob reports whether a CronJob has a Job whose containers have started, and that has not ended.
func (s *Snapshot) HasRunningJob(object health.Object) bool {
	w := s.workloads[object]
	isAtWork := func(pod *v1.Pod) bool { return IsActive(pod) && len(runsOf(pod)) > 0 }
	return w != nil && object.Kind == kindCronJob && slices.ContainsFunc(w.pods(), isAtWork)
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
