package rules

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

func TestIgnoredExclusions(t *testing.T) {
	excludes := map[string]string{wellknown.BackupExcludePaths: "cache"}
	meta := func(name string, annotations map[string]string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: "ns", Name: name, Annotations: annotations}
	}
	set := &appsv1.StatefulSet{ObjectMeta: meta("media", nil)}
	set.Spec.Template.Annotations = excludes
	replica := &v1.Pod{ObjectMeta: meta("media-0", excludes)}
	replica.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("StatefulSet"))}

	in := input(t)
	in.Started = in.Now
	in.Objects = &workloads.Objects{
		StatefulSets: []*appsv1.StatefulSet{set},
		Pods:         []*v1.Pod{replica, {ObjectMeta: meta("bare", excludes)}, {ObjectMeta: meta("plain", nil)}},
		Claims:       []*v1.PersistentVolumeClaim{{ObjectMeta: meta("photos", excludes)}},
	}
	var got []string
	for _, p := range Evaluate(in) {
		if strings.Contains(string(p.Hint), "backups.paths") {
			got = append(got, p.Object.String()+" "+p.Field)
		}
	}
	want := []string{
		"Pod ns/bare metadata.annotations[holdfast.dev/backup-exclude]",
		"StatefulSet ns/media spec.template.metadata.annotations[holdfast.dev/backup-exclude]",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
