//go:build full

package metricsserver

import (
	"os/exec"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// testRecommender runs the real Vertical Pod Autoscaler recommender on the pod web.
func (c *cluster) testRecommender(t *testing.T) {
	testenv.Need(t, "vpa-recommender")
	c.kubectl(t, "create --validate=false -f testdata/vpa-crds.yaml", "created")
	c.kubectl(t, "get verticalpodautoscalers,verticalpodautoscalercheckpoints", "No resources found")
	c.kubectl(t, "create deployment web --image none --replicas 0", "created") // for its selector
	_, err := c.tryKubectl(t, `
apiVersion: autoscaling.k8s.io/v1
kind: VerticalPodAutoscaler
metadata: {name: web}
spec: {targetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
`, "create --validate=false -f -")
	testkit.Must(t, err)

	recommender := exec.CommandContext(t.Context(), "vpa-recommender", "--kubeconfig", c.Kubeconfig(), "--address=127.0.0.1:0", "--recommender-interval=1s",
		"--recommendation-margin-fraction=0", "--pod-recommendation-min-cpu-millicores=1", "--pod-recommendation-min-memory-mb=1")
	recommender.Stderr = t.Output()
	testkit.Must(t, recommender.Start())
	t.Cleanup(func() { _ = recommender.Wait() }) // it was killed

	// The recommender uses histograms and reports a bucket's upper bound.
	for name, used := range map[string]float64{"cpu": kubeletsim.ContainerCores, "memory": kubeletsim.ContainerMemory} {
		awaitText(t, func() string {
			out, _ := c.tryKubectl(t, "", "get verticalpodautoscaler web -o jsonpath={.status.recommendation.containerRecommendations[*].target."+name+"}")
			for text := range strings.FieldsSeq(out) {
				if target, err := resource.ParseQuantity(text); err == nil && target.AsApproximateFloat64() >= used && target.AsApproximateFloat64() < 1.2*used {
					out += " fits"
				}
			}
			return name + " " + out
		}, "fits fits")
	}
}
