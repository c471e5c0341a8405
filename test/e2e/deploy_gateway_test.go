//go:build full

package e2e

import (
	"encoding/json"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// gatewayAPIRelease returns a version of the Gateway API, and the definitions of its standard channel.
// They come from the Go module that the tests' cert-manager requires.
func gatewayAPIRelease(t *testing.T) (version, definitions string) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "-C", "../peers/certmanager", "mod", "download", "-json", "sigs.k8s.io/gateway-api").Output()
	if err != nil {
		t.Fatalf("download the Gateway API's module: %v\n%s", err, out)
	}
	var module struct{ Version, Dir string }
	if err := json.Unmarshal(out, &module); err != nil {
		t.Fatal(err)
	}
	var documents []string
	for _, path := range glob(t, module.Dir+"/config/crd/standard/*.yaml") {
		documents = append(documents, read(t, path))
	}
	return module.Version, strings.Join(documents, "\n---\n")
}

// TestGatewayAPIPage runs the commands of docs/deploy/gateway-api.md with the real Traefik. A local
// server stands in for the Gateway API's download page.
func TestGatewayAPIPage(t *testing.T) {
	t.Parallel()
	traefik := mustAbs(filepath.Join(binDir, "tools", "traefik"))
	testenv.Need(t, traefik, "curl", "openssl")
	w := newIsolatedHost(t)
	n := w.startNode(t)
	examples := mustAbs("../../examples")
	image := regexp.MustCompile(`image: (\S+)`).FindStringSubmatch(read(t, examples+"/ingress/traefik.yaml"))[1]
	n.importImage(ociimage.Image{Refs: []string{image}, Files: programFiles(t, map[string]string{"/traefik": traefik}), Entrypoint: []string{"/traefik"}})

	version, definitions := gatewayAPIRelease(t)
	downloads := http.NewServeMux()
	downloads.HandleFunc("/kubernetes-sigs/gateway-api/releases/download/"+version+"/standard-install.yaml", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, definitions)
	})
	server := w.host.newServer(t, "127.0.0.1:0", downloads)
	server.Start()

	const page = "deploy/gateway-api.md"
	r := reader{n, t.TempDir(), strings.NewReplacer("https://github.com", server.URL, "/usr/share/holdfast/examples", examples, "/var/lib/holdfast", n.root)}
	r.follow(r.section(page, "Set up the Gateway"))
	if err := containsAll(r.follow(r.section(page, "Add a route")), "hello from hello-"); err != nil {
		t.Fatal(err)
	}
	r.awaitText("holdfast kubectl -n traefik get gateway main", hostAddress, "True")
	body, err := w.lan.getURL(hostAddress+":80", "http://hello.example.com/")
	if err != nil || !strings.Contains(body, "hello from hello-") {
		t.Errorf("from the LAN: got %q, %v", body, err)
	}
	_, err = w.lan.getURL(hostAddress+":80", "http://other.example.com/")
	if err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("an unknown host: got %v, want 404", err)
	}

	if err := containsAll(r.follow(r.section(page, "Add HTTPS")), "hello from hello-"); err != nil {
		t.Fatal(err)
	}
	r.follow([]string{"holdfast status"})

	n.kubectl("delete", "secret", "-n", "traefik", "hello-tls")
	r.awaitText(strings.Join(r.section(page, "If a route does not work"), ""), "InvalidCertificateRef")
}
