package workload

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

func TestTemplate(t *testing.T) {
	deployment, cronJob, template := &appsv1.Deployment{}, &batchv1.CronJob{}, &v1.PodTemplate{}
	controller := &v1.ReplicationController{Spec: v1.ReplicationControllerSpec{Template: &v1.PodTemplateSpec{}}}
	for _, tc := range []struct {
		obj  runtime.Object
		want *v1.PodTemplateSpec
		path string
	}{
		{deployment, &deployment.Spec.Template, "spec.template"},
		{cronJob, &cronJob.Spec.JobTemplate.Spec.Template, "spec.jobTemplate.spec.template"},
		{template, &template.Template, "template"},
		{controller, controller.Spec.Template, "spec.template"},
		{&v1.ReplicationController{}, nil, ""},
		{&v1.Pod{}, nil, ""},
		{nil, nil, ""},
	} {
		if got, path := Template(tc.obj); got != tc.want || path != tc.path {
			t.Errorf("%T: got %p at %q, want %p at %q", tc.obj, got, path, tc.want, tc.path)
		}
	}
}
