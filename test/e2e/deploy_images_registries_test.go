//go:build full

package e2e

import (
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"
)

// The credentials of the test's registry.
const registryUser, registryPassword = "ann", "secret"

// newRegistry serves a password-protected registry on loopback, with TLS from a private CA. It
// holds the demo image as app:1. The httptest certificate is valid for 127.0.0.1 and example.com.
func newRegistry(t *testing.T) (address, caFile string) {
	t.Helper()
	open := registry.New()
	for _, req := range pushes(t, "app", "1", demoArchive(t, "example.com/app:1")) {
		resp := httptest.NewRecorder()
		open.ServeHTTP(resp, req)
		if resp.Code != http.StatusCreated {
			t.Fatalf("%s %s: %d %s", req.Method, req.URL, resp.Code, resp.Body)
		}
	}
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		user, password, _ := req.BasicAuth()
		if user != registryUser || password != registryPassword {
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			http.Error(w, `{"errors":[{"code":"UNAUTHORIZED"}]}`, http.StatusUnauthorized)
			return
		}
		open.ServeHTTP(w, req)
	}))
	t.Cleanup(server.Close)
	caFile = filepath.Join(t.TempDir(), "ca.pem")
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := os.WriteFile(caFile, ca, 0o644); err != nil {
		t.Fatal(err)
	}
	return server.Listener.Addr().String(), caFile
}

// A proxy forwards every CONNECT request to one address.
type proxy struct {
	target   string
	mu       sync.Mutex
	requests []string
}

func (p *proxy) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	p.mu.Lock()
	p.requests = append(p.requests, req.Method+" "+req.Host)
	p.mu.Unlock()
	var d net.Dialer
	to, err := d.DialContext(req.Context(), "tcp", p.target)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer to.Close()
	from, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer from.Close()
	if _, err := io.WriteString(from, "HTTP/1.1 200 OK\r\n\r\n"); err != nil {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}()
	_, _ = io.Copy(from, to)
	_ = from.Close()
	<-done
}

// TestRegistries pulls through a mirror with a private CA and a password, and then through a proxy.
// Configuring the proxy does not disturb the pods.
func TestRegistries(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	address, caFile := newRegistry(t)
	through := &proxy{target: address}
	proxyServer := httptest.NewServer(through)
	t.Cleanup(proxyServer.Close)
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte(registryPassword+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	config := filepath.Join(t.TempDir(), "node.yaml")
	images := fmt.Sprintf(`apiVersion: holdfast.dev/v1alpha1
kind: NodeConfiguration
images:
  forwardCredentials: true
  mirrors:
  - registry: registry.example
    endpoints: [{url: "https://%s", caFile: %s}]
  - registry: example.com
    endpoints: [{url: "https://example.com", caFile: %s}]
  credentials:
  - {registry: registry.example, username: %s, passwordFile: %s}
  - {registry: example.com, username: %s, passwordFile: %s}
`, address, caFile, caFile, registryUser, password, registryUser, password)
	start := func(text string) (string, error) {
		t.Helper()
		if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return n.try("up", "--detach", "--config", config, "--node-name", n.name, "--api-port", "0", "--kubelet-port", "0")
	}

	// A file that only pulls need is reported by field, and does not fail the start.
	out, err := start(strings.ReplaceAll(images, caFile, "/none.pem"))
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if err := containsAll(out, "images.mirrors[0].endpoints[0].caFile: open /none.pem", "images.mirrors[1].endpoints[0].caFile",
		"images.credentials[0].passwordFile: "+password+" has mode 0644", "chmod 600"); err != nil {
		t.Error(err)
	}
	if err := containsAll(n.holdfast("status"), "pulls may fail", "/none.pem"); err != nil {
		t.Error(err)
	}
	if err := os.Chmod(password, 0o600); err != nil {
		t.Fatal(err)
	}

	n.stopAgent()
	if out, err := start(images); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	n.kubectl("run", "mirrored", "--image=registry.example/app:1")
	before := containers(n.running("mirrored"))

	// Changing the proxy restarts containerd but not the pods.
	kill(t, n.report().PID)
	if out, err := start(images + "  proxy: {httpsProxy: \"" + proxyServer.URL + "\"}\n"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	n.kubectl("run", "proxied", "--image=example.com/app:1")
	n.running("proxied")
	if got := containers(n.running("mirrored")); got != before {
		t.Errorf("got containers %s, want %s", got, before)
	}
	through.mu.Lock()
	defer through.mu.Unlock()
	if err := containsAll(strings.Join(through.requests, "\n"), "CONNECT example.com:443"); err != nil {
		t.Error(err)
	}
	n.kubectl("delete", "pod", "mirrored", "proxied", "--timeout=3m")
}
