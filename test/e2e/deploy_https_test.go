//go:build full

package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestHTTPS runs examples/https: cert-manager from its own chart, in a registry with a
// password, issues the certificate with which Traefik serves an application.
func TestHTTPS(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t)
	servesSite := deployHTTPS(w, n)
	n.eventually("the site is served with a certificate from the CA", servesSite)
	n.awaitChartProblem()
	n.holdfast("check", "--crds-from-node", filepath.Join(n.root, "manifests"))
}

// deployCertManager deploys cert-manager from its chart, as examples/https does. binary is the name of the test's build.
func deployCertManager(w *isolatedHost, n *node, binary string) {
	t := n.t
	certManager := mustAbs(filepath.Join(binDir, "tools", binary))
	testenv.Need(t, certManager)
	chart := read(t, "../../examples/https/cert-manager.yaml")
	version := regexp.MustCompile(`version: (\S+)`).FindStringSubmatch(chart)[1]

	files := programFiles(t, map[string]string{"/cert-manager": certManager})
	for _, component := range []string{"controller", "webhook", "cainjector", "acmesolver"} {
		ref := "quay.io/jetstack/cert-manager-" + component + ":" + version
		n.importImage(ociimage.Image{Refs: []string{ref}, Files: files, User: "1000", Entrypoint: []string{"/cert-manager", component}})
	}

	server, ca := w.host.serveWithPassword(t, registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo))))
	address, caFile := server.Listener.Addr().String(), filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(caFile, []byte(ca), 0o644); err != nil {
		t.Fatal(err)
	}
	archive := n.packageChart(certManager+".chart", "--version", version, "--app-version", version)
	n.holdfast("helm", "push", archive, "oci://"+address+"/charts", "--ca-file", caFile, "--username", registryUser, "--password", registryPassword)
	n.kubectl("-n", "kube-system", "create", "secret", "docker-registry", "registry",
		"--docker-server", address, "--docker-username", registryUser, "--docker-password", registryPassword)

	// The test's build of cert-manager lacks metrics, the health endpoint and the startup check.
	n.write("cert-manager.yaml", strings.Replace(chart, "oci://quay.io/jetstack", "oci://"+address, 1)+fmt.Sprintf(`
  repoCA: %q
  dockerRegistrySecret: {name: registry}
  values: {securityContext: {runAsUser: 1000}, livenessProbe: {enabled: false}, startupapicheck: {enabled: false}, prometheus: {enabled: false},
    webhook: {securityContext: {runAsUser: 1000}}, cainjector: {securityContext: {runAsUser: 1000}}}
`, ca))
	n.awaitOutput("helm list -n cert-manager", "deployed", "cert-manager-"+version)
}

// deployHTTPS deploys examples/https, and returns a check that the site is served with a valid certificate.
func deployHTTPS(w *isolatedHost, n *node) (servesSite func() error) {
	t := n.t
	const examples = "../../examples"
	traefik := mustAbs(filepath.Join(binDir, "tools", "traefik"))
	testenv.Need(t, traefik)
	ingress := read(t, examples+"/ingress/traefik.yaml")
	image := regexp.MustCompile(`image: (\S+)`).FindStringSubmatch(ingress)[1]
	n.importImage(ociimage.Image{Refs: []string{image}, Files: programFiles(t, map[string]string{"/traefik": traefik}), Entrypoint: []string{"/traefik"}})

	// The files that need cert-manager arrive before it.
	n.write("traefik.yaml", ingress)
	n.write("issuer.yaml", read(t, examples+"/https/issuer.yaml"))
	n.write("site.yaml", read(t, examples+"/https/site.yaml"))
	deployCertManager(w, n, "cert-manager")

	n.awaitOutput("kubectl -n cert-manager get secret private-ca", "kubernetes.io/tls")
	roots := x509.NewCertPool()
	certificate, err := base64.StdEncoding.DecodeString(n.kubectl("-n", "cert-manager", "get", "secret", "private-ca", "-o", `jsonpath={.data.ca\.crt}`))
	if err != nil || !roots.AppendCertsFromPEM(certificate) {
		t.Fatalf("the CA: %v\n%s", err, certificate)
	}
	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots},
		DialContext: func(context.Context, string, string) (net.Conn, error) { return w.lan.dial("tcp", hostAddress+":443") },
	}}
	return func() error {
		resp, err := client.Get("https://site.example.com/")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		return errors.Join(err, containsAll(string(body), "hello from site-"))
	}
}
