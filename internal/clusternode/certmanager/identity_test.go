package certmanager

import (
	"crypto/x509"
	"encoding/base64"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	certutil "k8s.io/client-go/util/cert"

	"github.com/holdfast-dev/holdfast/internal/kube/keyalgorithm"
)

// A nodeDir is a node's files on disk.
type nodeDir struct {
	dir  string
	cfg  Config
	auth *testCA
}

func newNodeDir(t *testing.T) *nodeDir {
	t.Helper()
	dir := t.TempDir()
	return &nodeDir{dir, Config{
		Node: "n1", Kubeconfig: filepath.Join(dir, "kubelet.conf"), Dir: filepath.Join(dir, "pki"), Rotate: true,
		Log: slog.New(slog.DiscardHandler),
	}, newCA(t)}
}

// kubeconfig writes a kubeconfig for a user.
func (f *nodeDir) kubeconfig(t *testing.T, name, user string) string {
	t.Helper()
	path := filepath.Join(f.dir, name)
	content := "current-context: c\nclusters: [{name: c, cluster: {server: \"https://127.0.0.1:1\", insecure-skip-tls-verify: true}}]\n" +
		"contexts: [{name: c, context: {cluster: c, user: u}}]\nusers: [{name: u, user: {" + user + "}}]\n"
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// files writes a client certificate and returns the kubeconfig user that names it.
func (f *nodeDir) files(t *testing.T, life time.Duration) (user string) {
	t.Helper()
	cert, key := f.auth.pem(t, "system:node:n1", life)
	path := filepath.Join(f.dir, "client.pem")
	if err := os.WriteFile(path, append(cert, key...), 0o600); err != nil {
		t.Fatal(err)
	}
	return "client-certificate: client.pem, client-key: client.pem"
}

func (f *nodeDir) open() (*Identity, error) {
	f.cfg.Metrics = prometheus.NewRegistry()
	return New(f.cfg)
}

// A node whose first request is pending can be restarted any number of times, and reuses the
// request's key.
func TestBootstrapResumes(t *testing.T) {
	f := newNodeDir(t)
	f.cfg.Bootstrap = f.kubeconfig(t, "bootstrap.conf", "token: abc")
	var key string
	for range 3 {
		i, err := f.open()
		if err != nil {
			t.Fatal(err)
		}
		if i.client == nil || i.client.valid() {
			t.Error("no certificate is kept, or one is there before it was issued")
		}
		k, err := i.client.store.Key(keyalgorithm.ECDSAP256)
		if err != nil {
			t.Fatal(err)
		}
		if key != "" && key != string(k.PEM) {
			t.Error("another key after a restart")
		}
		key = string(k.PEM)
	}
}

// With rotation, a kubeconfig's embedded pair is copied to where kubeadm looks for it, but never
// replaces an existing one.
func TestKubeadmInit(t *testing.T) {
	f := newNodeDir(t)
	start := func(rotate bool) (written, current string) {
		cert, key := f.auth.pem(t, "system:node:n1", time.Hour)
		encode := base64.StdEncoding.EncodeToString
		f.kubeconfig(t, "kubelet.conf", "client-certificate-data: "+encode(cert)+", client-key-data: "+encode(key))
		f.cfg.Rotate = rotate
		if _, err := f.open(); err != nil {
			t.Fatal(err)
		}
		data, _ := os.ReadFile(filepath.Join(f.cfg.Dir, "kubelet-client-current.pem")) // none: empty
		return string(cert) + string(key), string(data)
	}
	if _, got := start(false); got != "" {
		t.Error("without rotation a pair is in the directory")
	}
	first, got := start(true)
	if got != first {
		t.Errorf("the directory has %q, want the kubeconfig's pair", got)
	}
	if _, got := start(true); got != first {
		t.Error("the pair in the directory was replaced")
	}
}

func TestOpen(t *testing.T) {
	for name, test := range map[string]struct {
		make  func(f *nodeDir)
		kept  bool   // whether the client certificate is managed
		valid bool   // whether it is valid
		err   string // a substring of the error; empty for none
	}{
		"a token":              {func(f *nodeDir) { f.kubeconfig(t, "kubelet.conf", "token: abc") }, false, false, ""},
		"a certificate":        {func(f *nodeDir) { f.kubeconfig(t, "kubelet.conf", f.files(t, time.Hour)) }, true, true, ""},
		"without rotation":     {func(f *nodeDir) { f.kubeconfig(t, "kubelet.conf", f.files(t, time.Hour)); f.cfg.Rotate = false }, false, false, ""},
		"expired":              {func(f *nodeDir) { f.kubeconfig(t, "kubelet.conf", f.files(t, -time.Minute)) }, false, false, "expired on "},
		"expired, no rotation": {func(f *nodeDir) { f.kubeconfig(t, "kubelet.conf", f.files(t, -time.Minute)); f.cfg.Rotate = false }, false, false, "expired on "},
		"expired, with a token": {func(f *nodeDir) {
			f.kubeconfig(t, "kubelet.conf", f.files(t, -time.Minute))
			f.cfg.Bootstrap = f.kubeconfig(t, "bootstrap.conf", "token: abc")
		}, true, false, ""},
		"empty, with a token": {func(f *nodeDir) {
			f.cfg.Kubeconfig = write(t, "", 0o600)
			f.cfg.Bootstrap = f.kubeconfig(t, "bootstrap.conf", "token: abc")
		}, true, false, ""},
		"damaged, with a token": {func(f *nodeDir) {
			f.cfg.Kubeconfig = write(t, "- a", 0o600)
			f.cfg.Bootstrap = f.kubeconfig(t, "bootstrap.conf", "token: abc")
		}, false, false, "is not a kubeconfig"},
		"no serving file until it is issued": {func(f *nodeDir) {
			f.kubeconfig(t, "kubelet.conf", "token: abc")
			f.cfg.ServingCert, f.cfg.ServingKey, f.cfg.ServerBootstrap = "/none", "/none", true
		}, false, false, ""},
		"nothing":        {func(*nodeDir) {}, false, false, "--bootstrap-kubeconfig"},
		"no certificate": {func(f *nodeDir) { f.kubeconfig(t, "kubelet.conf", "client-certificate: x.pem, client-key: x.pem") }, false, false, "does not exist"},
		"no bootstrap":   {func(f *nodeDir) { f.cfg.Bootstrap = filepath.Join(f.dir, "none") }, false, false, "--bootstrap-kubeconfig: kubeconfig"},
		"no serving file": {func(f *nodeDir) {
			f.kubeconfig(t, "kubelet.conf", "token: abc")
			f.cfg.ServingCert, f.cfg.ServingKey = "/none", "/none"
		}, false, false, "tlsCertFile"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newNodeDir(t)
			test.make(f)
			i, err := f.open()
			if test.err != "" {
				if err == nil || !strings.Contains(err.Error(), test.err) {
					t.Errorf("got %v, want %q in it", err, test.err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if (i.client != nil) != test.kept || (i.client != nil && i.client.valid() != test.valid) {
				t.Errorf("kept: %v, want %v, good: %v", i.client != nil, test.kept, test.valid)
			}
		})
	}
}

// A node without files signs its own certificate once.
func TestSelfSigned(t *testing.T) {
	f := newNodeDir(t)
	f.kubeconfig(t, "kubelet.conf", "token: abc")
	var first []byte
	for range 2 {
		i, err := f.open()
		if err != nil {
			t.Fatal(err)
		}
		cert, err := i.Certificate(nil)
		if err != nil {
			t.Fatal(err)
		}
		if first != nil && string(first) != string(cert.Certificate[0]) {
			t.Error("another certificate after a restart")
		}
		first = cert.Certificate[0]
	}
	info, err := os.Stat(filepath.Join(f.cfg.Dir, "kubelet.key"))
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("its key: %v, %v", info, err)
	}
}

func TestKeyAlgorithms(t *testing.T) {
	for configured, want := range map[keyalgorithm.Name]keyalgorithm.Name{"": keyalgorithm.RSA2048, keyalgorithm.ECDSAP384: keyalgorithm.ECDSAP384} {
		f := newNodeDir(t)
		f.kubeconfig(t, "kubelet.conf", "token: abc")
		f.cfg.ServerAlgorithm = configured
		i, err := f.open()
		if err != nil {
			t.Fatal(err)
		}
		cert, err := i.Certificate(nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := keyalgorithm.Of(cert.Leaf.PublicKey); got != want {
			t.Errorf("self-signed with %q: got %s, want %s", configured, got, want)
		}
		roots, err := certutil.NewPool(filepath.Join(f.cfg.Dir, "kubelet.crt"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := cert.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: f.cfg.Node}); err != nil {
			t.Errorf("a client that trusts the file: %v", err)
		}
	}

	// The key of a pending request is replaced if the setting has changed.
	store := NewStore(t.TempDir(), "kubelet-client")
	for _, want := range []keyalgorithm.Name{keyalgorithm.ECDSAP256, keyalgorithm.RSA2048} {
		key, err := store.Key(want)
		if err != nil {
			t.Fatal(err)
		}
		if got := keyalgorithm.Of(key.Public()); got != want {
			t.Errorf("pending key: got %s, want %s", got, want)
		}
	}
}

func TestExplain(t *testing.T) {
	i := &Identity{cfg: Config{Bootstrap: "/b.conf"}}
	forbidden := apierrors.NewForbidden(schema.GroupResource{}, "", errors.New("no"))
	for name, test := range map[string]struct {
		valid bool
		err   error
		want  string
	}{
		"bad token":                 {false, apierrors.NewUnauthorized("no"), "kubeadm token create"},
		"no right":                  {false, forbidden, "system:node-bootstrapper"},
		"by its certificate":        {true, forbidden, "forbidden"},
		"anything else stays as is": {false, http.ErrServerClosed, http.ErrServerClosed.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			if got := i.explain(test.valid, test.err); !strings.Contains(got.Error(), test.want) || !errors.Is(got, test.err) {
				t.Errorf("got %v, want %q in it", got, test.want)
			}
		})
	}
}
