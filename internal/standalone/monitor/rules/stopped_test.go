package rules

import (
	"testing"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestStoppedApplicationHasNoProblems(t *testing.T) {
	service := object("v1", "Service", "web", "", "spec: {selector: {app: web}}")
	autoscaler := object("autoscaling/v2", "HorizontalPodAutoscaler", "web", "", `spec: {scaleTargetRef: {kind: Deployment, name: web}},
 status: {conditions: [{type: AbleToScale, status: "False", reason: FailedGetScale, message: not found, lastTransitionTime: `+at("11:00")+`}]}`)
	in := input(t, service, autoscaler)
	expect(t, in,
		"error AutoscalerFailing HorizontalPodAutoscaler ns/web: not found",
		"warning ServiceWithoutEndpoints Service ns/web: no endpoints: no pod has the labels app=web")

	in.Stopped = sets.New(health.ParseObject("Deployment ns/web"), health.ParseObject("Service ns/web"))
	expect(t, in)

	// The autoscaler has not noticed the start yet.
	started := object("apps/v1", "Deployment", "web", "creationTimestamp: "+at("11:59:55"), "spec: {template: {metadata: {labels: {app: web}}}}")
	expect(t, input(t, service, autoscaler, started))
}

func TestServiceInTransition(t *testing.T) {
	web := []health.Object{health.ParseObject("Service ns/web")}
	declaring := func(state, workload string) control.Application {
		return control.Application{State: state, Services: web, Workloads: []health.Object{health.ParseObject(workload)}}
	}
	for name, tc := range map[string]struct {
		app  control.Application
		want bool
	}{
		"at rest":                {declaring("Good", "Deployment ns/other"), true},
		"on trial":               {declaring("OnTrial", "Deployment ns/other"), true},
		"with an expired Job":    {declaring("Good", "Job ns/migrate"), true},
		"paused":                 {declaring("Paused", "Deployment ns/other"), false},
		"being started":          {declaring("Good", "Deployment ns/web"), false},
		"being started on trial": {declaring("OnTrial", "StatefulSet ns/web"), false},
		"awaits pruning":         {control.Application{State: "OnTrial", Pending: true}, false},
	} {
		in := input(t,
			object("v1", "Service", "web", "labels: {holdfast.dev/manifest: folder}", "spec: {selector: {app: web}}"),
			object("apps/v1", "Deployment", "other", "", "spec: {template: {metadata: {labels: {app: other}}}}"))
		in.Applications = []control.Application{tc.app}
		if got := Evaluate(in); health.Has(got, health.ServiceWithoutEndpoints) != tc.want {
			t.Errorf("%s: got %v, want the warning: %t", name, got, tc.want)
		}
	}
}
