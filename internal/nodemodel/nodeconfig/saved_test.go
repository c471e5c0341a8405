package nodeconfig

import (
	"errors"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestSaved pins the format of state/node.json.
func TestSaved(t *testing.T) {
	in := &instance.Instance{Root: t.TempDir(), ID: "abc123", Subnet: netip.MustParsePrefix("10.77.0.0/24")}
	if got, err := LoadSaved(in); err != nil || !cmp.Equal(got, Config{}) {
		t.Errorf("nothing saved: got %+v, %v", got, err)
	}
	if err := os.MkdirAll(in.Path("state"), 0o700); err != nil {
		t.Fatal(err)
	}
	want := Config{
		RootDir: "/srv/node", ManifestDir: "/srv/pods", NodeName: "edge-1", APIPort: new(16443), KubeletPort: new(0),
		ContainerRuntimeEndpoint: "unix:///run/x.sock",
	}
	if err := Save(in, want); err != nil {
		t.Fatal(err)
	}
	got, err := LoadSaved(in)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Error(diff)
	}
	const golden = `{
  "version": 1,
  "rootDir": "/srv/node",
  "manifestDir": "/srv/pods",
  "nodeName": "edge-1",
  "apiPort": 16443,
  "kubeletPort": 0,
  "containerRuntimeEndpoint": "unix:///run/x.sock"
}
`
	path := filepath.Join(in.Root, "state", "node.json")
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(data), golden); diff != "" {
		t.Error(diff)
	}
	for name, test := range map[string]struct {
		text, want string
		newer      bool
	}{
		"damaged": {text: "{", want: "is damaged"},
		"newer":   {text: `{"version": 2}`, want: "reads up to 1", newer: true},
	} {
		t.Run(name, func(t *testing.T) {
			if err := os.WriteFile(path, []byte(test.text), 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := LoadSaved(in)
			if err == nil || !strings.Contains(err.Error(), test.want) || errors.Is(err, statefile.ErrNewer) != test.newer {
				t.Errorf("got %v, want %q in it", err, test.want)
			}
		})
	}
}

// TestFormat1RootDir reads a root directory written by the first release.
func TestFormat1RootDir(t *testing.T) {
	dir := t.TempDir()
	archive := filepath.Join("..", "..", "localapi", "testdata", "format-1.tar.gz")
	testkit.DependOn(t, archive)
	if out, err := exec.CommandContext(t.Context(), "tar", "-C", dir, "-xzf", archive).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	in, err := instance.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	if in.ID != "c80677" || in.Subnet != netip.MustParsePrefix("10.77.1.0/24") {
		t.Errorf("got %s, %s", in.ID, in.Subnet)
	}
	last, err := LoadSaved(in)
	if err != nil || last.NodeName != "edge-1" || *last.APIPort != 43925 {
		t.Errorf("got %+v, %v", last, err)
	}
}

func TestDifferences(t *testing.T) {
	last := savedAndLoaded(t, Config{NodeName: "a", ManifestDir: "/m", APIPort: new(1), KubeletPort: new(2)})
	for name, test := range map[string]struct {
		cfg  Config
		want []string
	}{
		"same":      {Config{NodeName: "a", ManifestDir: "/m", APIPort: new(1), KubeletPort: new(2)}, nil},
		"any ports": {Config{NodeName: "a", ManifestDir: "/m", APIPort: new(0), KubeletPort: new(0)}, nil},
		"others": {
			Config{NodeName: "b", ManifestDir: "/n", APIPort: new(3), KubeletPort: new(2), ContainerRuntimeEndpoint: "unix:///x"},
			[]string{`manifestDir "/m", not "/n"`, `nodeName "a", not "b"`, "apiPort 1, not 3", `containerRuntimeEndpoint unset, not "unix:///x"`},
		},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := Differences(last, test.cfg)
			if diff := cmp.Diff(got, test.want); diff != "" || err != nil {
				t.Errorf("%v (-got +want):\n%s", err, diff)
			}
		})
	}
}

// The kubelet section compares equal after a save, and unequal after one field
// changes.
func TestDifferencesOfTheKubelet(t *testing.T) {
	settings := func() Config {
		return Config{NodeName: "a", Kubelet: KubeletSettings{
			ImageMaximumGCAge: metav1.Duration{Duration: time.Hour}, ContainerLogMaxSize: "1Mi", ContainerLogMaxFiles: new(int32(3)),
			ContainerLogMonitorInterval: &metav1.Duration{Duration: 5 * time.Second},
		}}
	}
	last := savedAndLoaded(t, settings())
	if got, err := Differences(last, settings()); got != nil || err != nil {
		t.Errorf("the same: %q, %v", got, err)
	}
	changed := settings()
	*changed.Kubelet.ContainerLogMaxFiles = 4
	if got, err := Differences(last, changed); len(got) != 1 || !strings.Contains(got[0], "kubelet") || err != nil {
		t.Errorf("changed: %q, %v", got, err)
	}
}

// savedAndLoaded returns cfg as the next start reads it.
func savedAndLoaded(t *testing.T, cfg Config) Config {
	t.Helper()
	last, err := LoadSaved(stopped(t, cfg))
	if err != nil {
		t.Fatal(err)
	}
	return last
}

// stopped returns a stopped instance that was last started with cfg.
func stopped(t *testing.T, cfg Config) *instance.Instance {
	t.Helper()
	in := &instance.Instance{Root: t.TempDir(), ID: "abc123", Subnet: netip.MustParsePrefix("10.77.0.0/24")}
	if err := os.MkdirAll(in.Path("state"), 0o700); err != nil {
		t.Fatal(err)
	}
	cfg.RootDir = in.Root
	if err := Save(in, cfg); err != nil {
		t.Fatal(err)
	}
	return in
}
