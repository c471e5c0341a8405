package network

import (
	"log/slog"
	"os"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestLoadBalancersAreReleasedOnce(t *testing.T) {
	in := &instance.Instance{Root: t.TempDir()}
	testkit.Must(t, os.Mkdir(in.Path("state"), 0o700))
	for i, start := range []struct{ serves, wantCleared bool }{
		{serves: true},
		{serves: false, wantCleared: true},
		{serves: false},
		{serves: true},
		{serves: false, wantCleared: true},
	} {
		client := fake.NewSimpleClientset(&v1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "web"},
			Spec:       v1.ServiceSpec{Type: v1.ServiceTypeLoadBalancer},
			Status:     v1.ServiceStatus{LoadBalancer: v1.LoadBalancerStatus{Ingress: []v1.LoadBalancerIngress{{IP: "192.0.2.2"}}}},
		})
		saved, err := loadState(in)
		testkit.Must(t, err)
		cfg := ServicesConfig{Instance: in, APIFailed: func() bool { return false }, Log: slog.New(slog.DiscardHandler)}
		cfg.Node.Network.LoadBalancer = &start.serves

		(&Services{cfg: cfg, client: client, saved: saved}).handOverLoadBalancers(t.Context())

		web, err := client.CoreV1().Services("ns").Get(t.Context(), "web", metav1.GetOptions{})
		testkit.Must(t, err)
		if cleared := len(web.Status.LoadBalancer.Ingress) == 0; cleared != start.wantCleared {
			t.Errorf("start %d: the status is cleared: %t, want %t", i, cleared, start.wantCleared)
		}
	}
}
