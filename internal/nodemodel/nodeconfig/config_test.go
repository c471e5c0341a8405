package nodeconfig

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

func TestLoadConfig(t *testing.T) {
	const head = "apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\n"
	for name, test := range map[string]struct{ text, wantErr string }{
		"everything":         {text: head + "rootDir: /srv/node\nmanifestDir: /srv/pods\nnodeName: edge-1\napiPort: 0\nkubeletPort: 10260\nbindAddress: [192.0.2.1, \"::\"]\napiNames: [edge]\ncontainerRuntimeEndpoint: unix:///run/x.sock\nplegThreshold: 5m\n"},
		"a misspelt field":   {text: head + "rootdirectory: /srv\n", wantErr: "line 3: rootdirectory: unknown field"},
		"another case":       {text: head + "rootdir: /srv\n", wantErr: `line 3: rootdir: unknown field; did you mean "rootDir"?`},
		"a field twice":      {text: head + "apiPort: 1\napiPort: 2\n", wantErr: "line 4: apiPort: duplicate key, first written at line 3"},
		"two documents":      {text: head + "---\nrootDir: /srv\n", wantErr: "line 4: a second document"},
		"a list":             {text: "- a\n", wantErr: "line 1: expected a mapping, got a list"},
		"no text":            {text: "\xff\xfe", wantErr: "node.yaml"},
		"another kind":       {text: "apiVersion: v1\nkind: Pod\n", wantErr: `want "holdfast.dev/v1alpha1" and "NodeConfiguration"`},
		"nothing":            {text: "", wantErr: "line 1: the file is empty"},
		"no YAML":            {text: head + "apiPort: [", wantErr: "node.yaml"},
		"text for a time":    {text: head + "plegThreshold: often\n", wantErr: "line 3: plegThreshold: expected a duration, got a string"},
		"a number for one":   {text: head + "plegThreshold: 3\n", wantErr: "line 3: plegThreshold: expected a duration, got a number"},
		"a misspelt handler": {text: head + "runtimeHandlers: [{name: crun, bin: /usr/bin/crun}]\n", wantErr: "line 3: runtimeHandlers[0].bin: unknown field"},
		"text for a number":  {text: head + "apiPort: ten\n", wantErr: "line 3: apiPort: expected an integer, got a string"},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "node.yaml")
			if err := os.WriteFile(path, []byte(test.text), 0o600); err != nil {
				t.Fatal(err)
			}
			cfg, err := Load(path)
			if test.wantErr != "" {
				if err == nil || !strings.Contains(err.Error(), test.wantErr) {
					t.Errorf("got %v, want %q in it", err, test.wantErr)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if cfg.RootDir != "/srv/node" || *cfg.APIPort != 0 || *cfg.KubeletPort != 10260 || cfg.RelistThreshold() != 5*time.Minute {
				t.Errorf("got %+v", cfg)
			}
		})
	}
}

func TestDownloadLimitNeedsThePrivateRuntime(t *testing.T) {
	cfg := Config{ContainerRuntimeEndpoint: "unix:///run/x.sock"}
	cfg.Images.MaxConcurrentDownloads = 3
	if _, err := cfg.Complete(); err == nil || !strings.Contains(err.Error(), "images.maxConcurrentDownloads: applies only") {
		t.Errorf("got %v, want a rejection of the setting", err)
	}
}

func TestPodCIDR(t *testing.T) {
	for name, test := range map[string]struct {
		cfg  Config
		want string
	}{
		"good":          {cfg: Config{PodCIDR: "10.99.0.0/22"}},
		"no subnet":     {cfg: Config{PodCIDR: "10.99.0.0"}, want: `podCIDR "10.99.0.0": not a subnet`},
		"IPv6":          {cfg: Config{PodCIDR: "fd00::/64"}, want: "not an IPv4 subnet"},
		"an address":    {cfg: Config{PodCIDR: "10.99.0.7/24"}, want: "write 10.99.0.0/24"},
		"for services":  {cfg: Config{PodCIDR: "10.96.8.0/24"}, want: "Service range"},
		"other runtime": {cfg: Config{PodCIDR: "10.99.0.0/22", ContainerRuntimeEndpoint: "unix:///run/x.sock"}, want: "cannot be used with containerRuntimeEndpoint"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := test.cfg.Complete()
			if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q in it", err, test.want)
			}
		})
	}
}

func TestValidateNamesEveryProblem(t *testing.T) {
	cfg, err := Config{RootDir: "/srv", NodeName: "Edge 1", APIPort: new(70000), KubeletPort: new(-1), ContainerRuntimeEndpoint: "/run/x.sock", PLEGThreshold: &metav1.Duration{Duration: time.Second}, RuntimeHandlers: []runtimehost.Handler{{Name: "crun", Binary: "crun"}}, PodsPerShim: new(0), ShutdownTimeout: &metav1.Duration{}}.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	err = cfg.validate()
	for _, e := range fielderror.Split(err) {
		if e.Field == "" {
			t.Errorf("%v: the error has no field, and so gets no line", e)
		}
	}
	for _, want := range []string{`rootDir "/srv"`, `nodeName "Edge 1"`, "apiPort: 70000", "kubeletPort: -1", "plegThreshold: 1s is too short: at least 10s", "shutdownTimeout: 0s is out of range: want 10s to 30m0s", "want a unix socket", `runtimeHandlers[0]: binary: "crun" is not a clean absolute path`, "runtimeHandlers: applies only to the private containerd", "podsPerShim: 0 is too small", "podsPerShim: applies only"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("no %q in: %v", want, err)
		}
	}
}
