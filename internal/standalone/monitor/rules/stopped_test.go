package rules

import (
	"testing"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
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
