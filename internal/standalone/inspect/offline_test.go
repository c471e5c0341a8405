package inspect

import (
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// stopped returns a stopped instance that was last started with cfg.
func stopped(t *testing.T, cfg nodeconfig.Config) *instance.Instance {
	t.Helper()
	in := &instance.Instance{Root: t.TempDir(), ID: "abc123", Subnet: netip.MustParsePrefix("10.77.0.0/24")}
	if err := os.MkdirAll(in.Path("state"), 0o700); err != nil {
		t.Fatal(err)
	}
	cfg.RootDir = in.Root
	if err := nodeconfig.Save(in, cfg); err != nil {
		t.Fatal(err)
	}
	return in
}

func TestOffline(t *testing.T) {
	for name, test := range map[string]struct {
		cfg               nodeconfig.Config
		node, dir, reason string
	}{
		"private containerd": {nodeconfig.Config{NodeName: "edge-1", ManifestDir: "/srv/pods"}, "edge-1", "/srv/pods", "neither are its pods"},
		"the user's own":     {nodeconfig.Config{NodeName: "edge-1", ContainerRuntimeEndpoint: "unix:///x"}, "edge-1", "manifests", "may still be running on unix:///x"},
		"never ready":        {nodeconfig.Config{}, "abc123", "manifests", "neither are its pods"},
	} {
		t.Run(name, func(t *testing.T) {
			r, err := Offline(t.Context(), stopped(t, test.cfg))
			if err != nil {
				t.Fatal(err)
			}
			if r.PID != 0 || r.Ready || r.Node != test.node || !strings.HasSuffix(r.ManifestDir, test.dir) {
				t.Errorf("got %+v", r)
			}
			if len(r.Problems) != 1 || !strings.Contains(r.Problems[0].Message, test.reason) {
				t.Errorf("faults: got %+v, want %q", r.Problems, test.reason)
			}
		})
	}
}
