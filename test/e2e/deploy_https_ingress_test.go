//go:build full

package e2e

import (
	"errors"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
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

	n.subtest("an ExternalName", func(t *testing.T) {
		w.lan.serveHTTP(t, lanAddress+":9000", "appliance")
		n.applyService("nas", "type: ExternalName, externalName: example.test, ports: [{port: 9000}]")
		n.kubectl("create", "ingress", "nas", "--rule", "nas.example.com/*=nas:9000")
		const flag = "--providers.kubernetesIngress.allowExternalNameServices=true"
		n.eventually("the Ingress is reported", n.hasWarning("Ingress default/nas: Service nas has the type ExternalName", flag))
		if _, err := w.lan.getURL(hostAddress+":80", "http://nas.example.com/"); err == nil || containsAll(err.Error(), "404") != nil {
			t.Errorf("got %v, want 404", err)
		}

		n.kubectl("patch", "deployment", "traefik", "-n", "traefik", "--type", "json",
			"-p", `[{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "`+flag+`"}]`)
		n.eventually("the remedy works", func() error {
			body, err := w.lan.getURL(hostAddress+":80", "http://nas.example.com/")
			return errors.Join(err, containsAll(body, "appliance"))
		})
		if problems := n.problems(); health.Has(problems, health.IngressServiceMissing) {
			t.Errorf("got %v, want no warning of the Ingress", problems)
		}
	})
}
