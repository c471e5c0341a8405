package dashboard

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

func TestBrowserURL(t *testing.T) {
	objects := &workloads.Objects{Services: []*v1.Service{{Spec: v1.ServiceSpec{ClusterIP: "10.96.0.5", Ports: []v1.ServicePort{
		{Protocol: v1.ProtocolTCP, Port: 445, NodePort: 30445}, {Protocol: v1.ProtocolTCP, Port: 80, NodePort: 30080},
	}}}}}
	for address, want := range map[string]string{
		"192.0.2.1:8080":    "http://192.0.2.1:8080",
		"[2001:db8::1]:443": "https://[2001:db8::1]:443",
		"192.0.2.1:5432":    "",
		"192.0.2.1:514/udp": "",
		"192.0.2.1:445":     "",
		"192.0.2.1:30445":   "",
		"192.0.2.1:30080":   "http://192.0.2.1:30080",
		"10.96.0.5:80":      "",
		"db.default.svc":    "",
	} {
		if got := browserURL(address, unreachableParts(objects)); got != want {
			t.Errorf("%s: got %q, want %q", address, got, want)
		}
	}
}
