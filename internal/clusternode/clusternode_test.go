package clusternode

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	defaults "github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
)

// A node with an unusable configuration does not start, and gives the reason.
func TestNewRejects(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*Config)
		want   string
	}{
		"no source of pods":                 {func(c *Config) { c.Kubeconfig = "" }, "--kubeconfig is missing"},
		"no file of the API":                {func(*Config) {}, "no such kubeconfig"},
		"no file to bootstrap by":           {func(c *Config) { c.Bootstrap = c.Kubeconfig + ".bootstrap" }, "--bootstrap-kubeconfig: kubeconfig"},
		"providers without a bin directory": {func(c *Config) { c.ProviderConfig = "/etc/providers.yaml" }, "go together"},
		"no address of a node":              {func(c *Config) { c.NodeIP = "somewhere" }, "--node-ip"},
		"a label that is not ours":          {func(c *Config) { c.Labels = map[string]string{"node-role.kubernetes.io/x": ""} }, "unknown 'kubernetes.io' or 'k8s.io' labels"},
	} {
		t.Run(name, func(t *testing.T) {
			k := defaults.Default()
			cfg := Config{Kubelet: &k, Kubeconfig: filepath.Join(t.TempDir(), "none"), Root: t.TempDir(), Name: "n", Log: slog.New(slog.DiscardHandler)}
			test.change(&cfg)
			n := &Node{cfg: cfg, log: cfg.Log, metrics: prometheus.NewRegistry()}
			_, errSettings := n.nodeSettings()
			_, errProviders := providers(cfg)
			errIdentity := n.openIdentity()
			for _, err := range []error{n.checkMode(), errSettings, errProviders, errIdentity} {
				if err != nil && strings.Contains(err.Error(), test.want) {
					return
				}
			}
			t.Errorf("got %v, %v, %v, want %q in one", errSettings, errProviders, errIdentity, test.want)
		})
	}
}

// TestSockets checks which ports are bound, and that all are released.
func TestSockets(t *testing.T) {
	taken, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = taken.Close() }() // nothing was sent
	port := int32(taken.Addr().(*net.TCPAddr).Port)
	for name, test := range map[string]struct {
		change func(*kubeletconfig.KubeletConfiguration)
		want   string // a substring of the error; empty for none
	}{
		"the API alone":         {func(*kubeletconfig.KubeletConfiguration) {}, ""},
		"a port that is taken":  {func(k *kubeletconfig.KubeletConfiguration) { k.Port = port }, "port"},
		"health is taken":       {func(k *kubeletconfig.KubeletConfiguration) { k.HealthzPort = &port }, "healthzPort"},
		"read-only is taken":    {func(k *kubeletconfig.KubeletConfiguration) { k.ReadOnlyPort = port }, "readOnlyPort"},
		"no server":             {func(k *kubeletconfig.KubeletConfiguration) { k.EnableServer, k.Port = new(false), port }, ""},
		"health on a host name": {func(k *kubeletconfig.KubeletConfiguration) { k.HealthzBindAddress, k.HealthzPort = "localhost", &port }, "of 127.0.0.1"},
		"no address":            {func(k *kubeletconfig.KubeletConfiguration) { k.Address = "here" }, `address "here" is not an IP address`},
	} {
		t.Run(name, func(t *testing.T) {
			k := defaults.Default()
			k.Address, k.Port, k.HealthzPort = "127.0.0.1", 0, new(int32(0))
			test.change(&k)
			var s sockets
			err := s.listen(context.Background(), &k)
			if (err == nil) != (test.want == "") || (err != nil && !strings.Contains(err.Error(), test.want)) {
				t.Errorf("got %v, want %q", err, test.want)
			}
			if err := s.close(); err != nil {
				t.Error(err)
			}
			for _, l := range s.api {
				if _, err := l.Accept(); err == nil {
					t.Error("a socket is still open")
				}
			}
		})
	}
}

func TestImageCredentials(t *testing.T) {
	root, home := t.TempDir(), t.TempDir()
	t.Setenv("HOME", home)
	n := &Node{cfg: Config{Root: root}}
	// Each file takes precedence over those written before it.
	for _, file := range []string{filepath.Join(root, ".dockercfg"), filepath.Join(home, ".docker", "config.json"), filepath.Join(root, "config.json")} {
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte("{}"), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := n.imageCredentials(); err != nil || len(got) != 1 || got[0].Name != file {
			t.Errorf("got %v, %v, want the secret of %s", got, err, file)
		}
	}
}

// TestCheckClusterVersion checks that "config validate" reports a control plane that is too old.
func TestCheckClusterVersion(t *testing.T) {
	for serverVersion, want := range map[string]string{"v1.33.5": "needs 1.34 or later", "v1.34.3": ""} {
		responses := map[string]string{
			"/version":        `{"gitVersion": "` + serverVersion + `"}`,
			"/api/v1/pods":    `{"apiVersion": "v1", "kind": "PodList"}`,
			"/api/v1/nodes/n": `{"apiVersion": "v1", "kind": "Node"}`,
		}
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, responses[r.URL.Path])
		}))
		t.Cleanup(server.Close)
		cfg := Config{Name: "n", Kubeconfig: filepath.Join(t.TempDir(), "kubeconfig")}
		kubeconfig := `{clusters: [{name: c, cluster: {server: "` + server.URL + `", insecure-skip-tls-verify: true}}],
users: [{name: u, user: {token: t}}], contexts: [{name: c, context: {cluster: c, user: u}}], current-context: c}`
		if err := os.WriteFile(cfg.Kubeconfig, []byte(kubeconfig), 0o600); err != nil {
			t.Fatal(err)
		}

		findings, err := cfg.checkCluster(t.Context())
		got := strings.Join(findings, "\n")
		if err != nil || !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", serverVersion, got, err, want)
		}
	}
}
