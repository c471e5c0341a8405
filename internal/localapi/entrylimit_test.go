package localapi

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCountEntries(t *testing.T) {
	limits := corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("123456789012345678901234567890")}
	for name, test := range map[string]struct {
		object any
		want   int
	}{
		"no object":      {nil, 0},
		"bytes":          {&corev1.Secret{Data: map[string][]byte{"key": make([]byte, 1<<20)}}, 1},
		"metadata":       {&metav1.ObjectMeta{Labels: map[string]string{"a": "", "b": ""}, Finalizers: []string{"c"}, CreationTimestamp: metav1.Now()}, 3},
		"managed fields": {&metav1.ObjectMeta{ManagedFields: make([]metav1.ManagedFieldsEntry, 3)}, 0},
		"nested":         {&corev1.PodSpec{Containers: []corev1.Container{{Args: []string{"a", "b"}, Resources: corev1.ResourceRequirements{Limits: limits}}}}, 4},
	} {
		if got := countEntries(reflect.ValueOf(test.object)); got != test.want {
			t.Errorf("%s: got %d entries, want %d", name, got, test.want)
		}
	}
}

func testEntryLimit(t *testing.T, s *Server) {
	const namespace = "entry-limit"
	ctx := t.Context()
	admin := clientFor(t, s.AdminConfig())
	limited := limitedClient(t, s, namespace)

	deployment := func(name string, args int) *appsv1.Deployment {
		labels := map[string]string{"app": name}
		return &appsv1.Deployment{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec: appsv1.DeploymentSpec{
				Replicas: ptr.To[int32](0),
				Selector: &metav1.LabelSelector{MatchLabels: labels},
				Template: corev1.PodTemplateSpec{
					ObjectMeta: metav1.ObjectMeta{Labels: labels},
					Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Image: "app", Args: make([]string, args)}}},
				},
			},
		}
	}
	const otherEntries = 3 // the selector, the label and the container
	deployments := limited.AppsV1().Deployments(namespace)

	_, err := deployments.Create(ctx, deployment("largest", maxEntries-otherEntries), metav1.CreateOptions{})
	testkit.Must(t, err)
	_, err = deployments.Create(ctx, deployment("larger", maxEntries-otherEntries+1), metav1.CreateOptions{})
	if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), fmt.Sprint(maxEntries+1, " entries")) {
		t.Errorf("one entry too many: got %v, want it forbidden", err)
	}

	_, err = admin.AppsV1().Deployments(namespace).Create(ctx, deployment("owners", 2*maxEntries), metav1.CreateOptions{})
	testkit.Must(t, err)
	patch := func(patch string) error {
		_, err := deployments.Patch(ctx, "owners", types.MergePatchType, []byte(patch), metav1.PatchOptions{})
		return err
	}
	if err := patch(`{"spec": {"minReadySeconds": 1}}`); err != nil {
		t.Errorf("an edit that adds no entry: %v", err)
	}
	if err := patch(`{"metadata": {"labels": {"one": "more"}}}`); !apierrors.IsForbidden(err) {
		t.Errorf("an edit that adds an entry: got %v, want it forbidden", err)
	}
}
