//go:build full

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
)

// TestKubeletCertificate configures an external serving certificate and client CA for the kubelet
// API and rotates them while the node runs. Clients see the new ones, and the node's API server can
// reach the kubelet throughout.
func TestKubeletCertificate(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	dir := t.TempDir()
	cert, key, clients := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"), filepath.Join(dir, "clients.crt")
	first := newSite(t, "first")
	first.install(cert, key, clients)
	n.configure(fmt.Sprintf("  tlsCertFile: %s\n  tlsPrivateKeyFile: %s\n  authentication: {x509: {clientCAFile: %s}}\n", cert, key, clients))
	n.up()
	address := "https://127.0.0.1:" + n.kubectl("get", "node", n.name, "-o", "jsonpath={.status.daemonEndpoints.kubeletEndpoint.Port}")
	check := func(site *site, problems int) {
		t.Helper()
		n.eventually("the kubelet's API takes clients of "+site.name, func() error { return site.authenticates(address + "/pods") })
		if out := n.kubectl("get", "--raw", "/api/v1/nodes/"+n.name+"/proxy/configz"); !strings.Contains(out, cert) {
			t.Errorf("/configz through the API server: %s", out)
		}
		n.eventually(fmt.Sprintf("%d problems are reported", problems), func() error {
			if r := n.report(); len(r.Problems) != problems {
				return fmt.Errorf("problems: %v", r.Problems)
			}
			return nil
		})
	}
	check(first, 0)
	second := newSite(t, "second")
	second.install(cert, key, clients)
	check(second, 0)
	if err := os.WriteFile(key, []byte("half of a ke"), 0o600); err != nil {
		t.Fatal(err)
	}
	check(second, 1)
}

// A site is an external CA with a server and a client certificate.
type site struct {
	t            *testing.T
	name         string
	ca           *pki.Authority
	host, client *pki.Leaf
}

func newSite(t *testing.T, name string) *site {
	t.Helper()
	ca, err := pki.Open(pki.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	host, err := ca.Issue(pki.Request{File: "host", User: "host", Names: []string{"127.0.0.1"}})
	if err != nil {
		t.Fatal(err)
	}
	client, err := ca.Issue(pki.Request{File: "client", User: "client at " + name})
	if err != nil {
		t.Fatal(err)
	}
	return &site{t, name, ca, host, client}
}

// install writes the files that the node's configuration refers to.
func (s *site) install(cert, key, clients string) {
	s.t.Helper()
	for path, content := range map[string][]byte{cert: s.host.Pair().Cert, key: s.host.Pair().Key, clients: s.ca.CertPEM()} {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			s.t.Fatal(err)
		}
	}
}

// authenticates returns nil if a server presents the site's certificate and authenticates the site's
// client, which has no permissions.
func (s *site) authenticates(url string) error {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(s.ca.CertPEM())
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{
		RootCAs: pool, Certificates: []tls.Certificate{*s.client.TLS()},
	}}}
	resp, err := client.Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusForbidden {
		return fmt.Errorf("%s responded with %s, want %d for an authenticated client", url, resp.Status, http.StatusForbidden)
	}
	return nil
}
