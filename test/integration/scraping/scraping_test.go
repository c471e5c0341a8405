// Package scraping tests the metrics server's collection pipeline, with real components and in real
// time, against simulated kubelets. Behaviour that depends on exact timing is tested next to the
// code, with a fake clock.
package scraping

import (
	"math"
	"testing"

	"go.uber.org/goleak"

	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startKubelet starts a node with one pod of the node's name.
func startKubelet(t *testing.T, ca *kubeletsim.Authority, name string) *kubeletsim.Kubelet {
	k, err := kubeletsim.Start(t.Context(), kubeletsim.Config{
		Name: name, Certificate: ca.Issue(name),
		Pods: []kubeletsim.Pod{{Namespace: "default", Name: name, Containers: []string{"app"}, Claim: name}},
	})
	check(t, err)
	t.Cleanup(k.Close)
	return k
}

func isSimulatedUsage(cores float64) bool { return math.Abs(cores/kubeletsim.ContainerCores-1) < 0.01 }
