package replacements

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

func decode[T any](t *testing.T, text string) *T {
	t.Helper()
	value := new(T)
	if err := yaml.UnmarshalStrict([]byte(text), value); err != nil {
		t.Fatal(err)
	}
	return value
}

func TestChecker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		objects := &workloads.Objects{
			StatefulSets: []*appsv1.StatefulSet{
				decode[appsv1.StatefulSet](t, "{metadata: {name: db, uid: db}}"),
				decode[appsv1.StatefulSet](t, "{metadata: {name: without-pods, uid: other}}"),
			},
			Pods: []*v1.Pod{decode[v1.Pod](t, `{metadata: {name: db-0, ownerReferences: [{kind: StatefulSet, uid: db, controller: true}]},
  spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data-db-0}}, {name: token, projected: {}}]}, status: {phase: Running}}`)},
		}
		var response error
		var requests int
		c := New(func(_ context.Context, controller string, pod *v1.Pod) (*v1.Pod, error) {
			if controller != "statefulset-controller" || len(pod.Spec.Volumes) != 1 || pod.Spec.Volumes[0].Name != "data" {
				t.Errorf("%s creates a pod with the volumes %v", controller, pod.Spec.Volumes)
			}
			requests++
			return pod, response
		})
		forbidden := func(why string) error { return apierrors.NewForbidden(v1.Resource("pods"), "p", errors.New(why)) }
		outage := apierrors.NewInternalError(errors.New("failed calling webhook"))

		for _, step := range []struct {
			name               string
			before             func()
			response           error
			requests, problems int
		}{
			{name: "an outage is no rejection", response: outage, requests: 1},
			{name: "admitted", requests: 1},
			{name: "an admission is remembered", response: forbidden("policy")},
			{name: "until it expires", before: func() { time.Sleep(admittedFor) }, response: forbidden("policy"), requests: 1, problems: 1},
			{name: "an outage ends no rejection", response: outage, requests: 1, problems: 1},
			{name: "a full quota is no rejection", response: forbidden("exceeded quota: q"), requests: 1},
			{name: "on request", before: c.Expire, response: forbidden("policy"), requests: 1, problems: 1},
		} {
			if step.before != nil {
				step.before()
			}
			response = step.response
			requests = 0
			if got := c.Problems(t.Context(), objects); len(got) != step.problems || requests != step.requests {
				t.Errorf("%s: got %v after %d requests, want %d problems after %d", step.name, got, requests, step.problems, step.requests)
			}
		}
	})
}
