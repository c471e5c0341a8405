package applier

import (
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/kube/portchoice"
)

func TestUntrustedNodePortIsNotRemembered(t *testing.T) {
	for record, want := range map[string]int64{"": 30080, "externalIPs": 30080, "80/TCP/nodePort": 0, portchoice.All: 0} {
		port := map[string]any{"port": int64(80), "nodePort": int64(30080)}
		service := &unstructured.Unstructured{Object: map[string]any{"spec": map[string]any{"ports": []any{port}}}}
		service.SetAnnotations(map[string]string{portchoice.Annotation: record})
		if got := addressesOf(service).NodePorts["80/TCP"]; got != want {
			t.Errorf("with the record %q: got the node port %d, want %d", record, got, want)
		}
	}
}
