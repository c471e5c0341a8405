//go:build full

package e2e

import (
	"errors"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestIngress runs examples/ingress with the real Traefik.
func TestIngress(t *testing.T) {
	t.Parallel()
	traefik := mustAbs(filepath.Join(binDir, "tools", "traefik"))
	testenv.Need(t, traefik)
	w := newIsolatedHost(t)
	n := w.startNode(t)
	const examples = "../../examples/ingress"
	image := regexp.MustCompile(`image: (\S+)`).FindStringSubmatch(read(t, examples+"/traefik.yaml"))[1]
	n.importImage(ociimage.Image{Refs: []string{image}, Files: programFiles(t, map[string]string{"/traefik": traefik}), Entrypoint: []string{"/traefik"}})
	n.kubectl("apply", "-f", examples)

	for _, site := range []string{"shop", "blog"} {
		n.eventually(site+" is reached from the LAN", func() error {
			body, err := w.lan.getURL(hostAddress+":80", "http://"+site+".example.com/")
			return errors.Join(err, containsAll(body, "hello from "+site+"-"))
		})
	}
	if _, err := w.lan.getURL(hostAddress+":80", "http://other.example.com/"); err == nil || containsAll(err.Error(), "404") != nil {
		t.Errorf("an unknown host: got %v, want 404", err)
	}
	n.eventually("the Ingress has the host's address", func() error { return containsAll(n.kubectl("get", "ingress", "sites"), hostAddress) })
}
