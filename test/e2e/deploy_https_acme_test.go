//go:build full

package e2e

import (
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"k8s.io/client-go/util/cert"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// The addresses of Pebble, an ACME server, on the LAN of an isolatedHost.
const (
	pebbleAddress    = lanAddress + ":14000"
	pebbleManagement = lanAddress + ":15000"
	pebbleResolver   = lanAddress + ":5353"
)

// newACMEReader returns a reader whose site is named example.test, and whose copy of the examples uses
// Pebble in place of Let's Encrypt.
func newACMEReader(t *testing.T, w *isolatedHost, settings ...string) reader {
	t.Helper()
	traefik := mustAbs(filepath.Join(binDir, "tools", "traefik"))
	testenv.Need(t, traefik, "pebble", "curl")
	home := t.TempDir()
	n := w.startNode(t, settings...)

	// Without this flag, Traefik would default to Let's Encrypt.
	server := regexp.MustCompile(`(?m)^( +- --certificatesresolvers\.acme\.acme\.caserver=)\S+$`)
	example := read(t, "../../examples/acme/traefik.yaml") + "\n"
	if !server.MatchString(example) || !strings.Contains(example, "--global.checknewversion=false") {
		t.Fatal("the example must name its ACME server, and turn the version check off")
	}
	chain, key, err := cert.GenerateSelfSignedCertKey(lanAddress, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	writeTree(t, home, map[string]string{
		"examples/acme/traefik.yaml": server.ReplaceAllString(example, "${1}https://"+pebbleAddress+"/dir"),

		"pebble.crt": string(chain),
		"pebble.key": string(key),
		"pebble.json": fmt.Sprintf(`{"pebble": {"listenAddress": %q, "managementListenAddress": %q,
			"certificate": "pebble.crt", "privateKey": "pebble.key", "httpPort": 80, "tlsPort": 443}}`, pebbleAddress, pebbleManagement),
		".curlrc": fmt.Sprintf("silent\nshow-error\nnoproxy *\ncacert %s/root.crt\nconnect-to example.test::%s:\n", home, hostAddress),
	})
	n.env = append(n.env, "CURL_HOME="+home)

	image := regexp.MustCompile(`image: (\S+)`).FindStringSubmatch(read(t, "../../examples/ingress/traefik.yaml"))[1]
	if !strings.Contains(example, image+"\n") {
		t.Fatalf("the example must use %s, which is the version of %s", image, traefik)
	}
	files := programFiles(t, map[string]string{"/traefik": traefik})
	files["/etc/ssl/certs/ca-certificates.crt"] = ociimage.File{Mode: 0o644, Content: chain}
	n.importImage(ociimage.Image{Refs: []string{image}, Files: files, Entrypoint: []string{"/traefik"}})

	return reader{n, home, strings.NewReplacer(
		"myapp.example.com", "example.test", "shop.example.com", "example.test", "docker save ", "cat "+home+"/",
		"/usr/share/holdfast", home, "/var/lib/holdfast", n.root, "/var/lib/docker", home+"/docker", "/srv", home+"/srv",
	)}
}

// startPebble runs Pebble until the test ends, and makes its root the only CA of the reader's curl.
func (r reader) startPebble(w *isolatedHost) {
	t := r.t
	t.Helper()
	w.lan.serveDNS(t, pebbleResolver, hostAddress)

	var log strings.Builder
	cmd := exec.CommandContext(t.Context(), "nsenter", "--net="+string(w.lan), "pebble", "-config", "pebble.json", "-dnsserver", pebbleResolver)
	cmd.Dir = r.home
	cmd.Env = append(os.Environ(), "PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0") // no random delays or errors
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // the context has killed it
		if t.Failed() {
			traefik, _ := r.tryKubectl("", "-n", "traefik", "logs", "deployment/traefik")
			t.Logf("Pebble:\n%s\nTraefik:\n%s", &log, traefik)
		}
	})

	curl := "curl -f --cacert " + r.home + "/pebble.crt https://"
	r.follow([]string{curl + pebbleAddress + "/dir", curl + pebbleManagement + "/roots/0 -o " + r.home + "/root.crt"})
}

// TestACME follows docs/deploy/https.md with the real Traefik. The first request for a certificate fails.
func TestACME(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "openssl")
	w := newIsolatedHost(t)
	r := newACMEReader(t, w)
	setup, repair := r.section("deploy/https.md", "A public name"), r.section("deploy/https.md", "If no certificate is issued")
	r.mustShell(r.tutorial("Run an application")[0])
	r.mustShell(setup[0])
	r.mustShell(setup[1])
	r.awaitText(repair[0], "connection refused")

	r.startPebble(w)
	r.mustShell(repair[1])
	r.awaitText(setup[2], "hello from myapp-")
	r.awaitText("curl -i http://example.test/a?b", "Location: https://example.test/a?b")

	certificate := []string{"curl -f -o /dev/null -w '%{certs}' https://example.test"}
	before := r.follow(certificate)
	r.wantOutput(before, "BEGIN CERTIFICATE")
	r.kubectl("-n", "traefik", "delete", "pods", "--all")
	if after := r.follow(certificate); after != before {
		t.Errorf("Traefik's new pod has another certificate:\n%s\nwant\n%s", after, before)
	}

	// The test gives the password as an argument, where the reader types it at a prompt.
	password := r.section("deploy/https.md", "A password for a site")
	r.mustShell(strings.Replace(password[0], "-apr1", "-apr1 sesame", 1))
	r.awaitText("curl https://example.test", "401 Unauthorized")
	r.awaitText(strings.Replace(password[1], "anna", "anna:sesame", 1), "hello from myapp-")
	r.wantOutput(r.mustShell("curl -u anna:wrong https://example.test"), "401 Unauthorized")
	r.mustShell("sed -i s/password@file/typo@file/ " + r.root + "/manifests/myapp-ingress.yaml")
	r.awaitText("curl https://example.test", "404")
	r.eventually("no problem is left", r.hasErrors())
}

// TestOwnCertificate follows that section of docs/deploy/https.md, and then renews the certificate.
func TestOwnCertificate(t *testing.T) {
	t.Parallel()
	r := newACMEReader(t, newIsolatedHost(t))
	writeTree(t, r.home, map[string]string{"examples/ingress/traefik.yaml": read(t, "../../examples/ingress/traefik.yaml") + "\n"})
	steps := r.section("deploy/https.md", "Your own certificate")
	traefik, secret, ingress, request := steps[0], steps[1], steps[2], steps[3]

	// issue creates a certificate with a new CA, which becomes the only one that curl trusts.
	issue := func() {
		chain, key, err := cert.GenerateSelfSignedCertKey("example.test", nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		writeTree(t, r.home, map[string]string{"fullchain.pem": string(chain), "privkey.pem": string(key), "root.crt": string(chain)})
	}

	issue()
	r.mustShell(r.tutorial("Run an application")[0])
	r.mustShell(traefik + secret + ingress)
	r.awaitText(request, "hello from myapp-")
	r.awaitText("curl -f http://example.test", "hello from myapp-")

	issue()
	r.mustShell(secret)
	r.awaitText(request, "hello from myapp-")
	r.eventually("no problem is left", r.hasErrors())
}

// TestCertManagerInALimitedNamespace lets an account get a certificate from Pebble. For the HTTP-01 challenge,
// cert-manager creates a pod and a NodePort Service in the account's namespace.
func TestCertManagerInALimitedNamespace(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	r := newACMEReader(t, w, "dns: {hosts: {example.test: "+hostAddress+"}}") // cert-manager checks the challenge first
	r.startPebble(w)
	r.write("traefik.yaml", read(t, "../../examples/ingress/traefik.yaml"))
	deployCertManager(w, r.node, "cert-manager-acme")
	r.write("issuer.yaml", fmt.Sprintf(`---
{apiVersion: cert-manager.io/v1, kind: ClusterIssuer, metadata: {name: pebble}, spec: {acme: {server: "https://%s/dir", caBundle: %s,
  privateKeySecretRef: {name: pebble}, solvers: [{http01: {ingress: {ingressClassName: traefik}}}]}}}
`, pebbleAddress, base64.StdEncoding.EncodeToString(readBytes(t, r.home+"/pebble.crt"))))
	r.awaitOutput("kubectl get clusterissuer pebble", "True")

	site := strings.NewReplacer("private-ca", "pebble", "site.example.com", "example.test").Replace(read(t, "../../examples/https/site.yaml"))
	writeTree(t, r.home, map[string]string{"site.yaml": site})
	r.kubectl("create", "namespace", "shop")
	kubeconfig := filepath.Join(r.home, "kubeconfig")
	r.holdfast("kubeconfig", "--user", "ci", "--role", "edit", "--namespace", "shop", "--server", r.report().API, "--file", kubeconfig)
	r.awaitText("holdfast kubectl --kubeconfig "+kubeconfig+" -n shop apply -f "+r.home+"/site.yaml", "service/site")

	r.awaitText("curl -f https://example.test", "hello from site-")
	r.eventually("no problem is left", r.hasErrors())
}
