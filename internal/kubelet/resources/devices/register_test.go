package devices

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
)

func TestEndpoint(t *testing.T) {
	dir := t.TempDir()
	m, err := New(Config{Dir: dir, Metrics: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	for endpoint, wantAccepted := range map[string]bool{"a.sock": true, "/a.sock": true, "vendor/a.sock": true, "": false, "../a.sock": false} {
		// The request has no version, so an accepted endpoint fails the next check, before any connection.
		_, err := registration{m: m, dir: dir}.Register(t.Context(), &pluginapi.RegisterRequest{Endpoint: endpoint})
		if err == nil || strings.Contains(err.Error(), "the versions") != wantAccepted {
			t.Errorf("endpoint %q: got %v", endpoint, err)
		}
	}
}
