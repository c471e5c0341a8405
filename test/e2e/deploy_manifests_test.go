//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestManifestKinds takes an application through its life in the manifest directory.
func TestManifestKinds(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	const app = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      serviceAccountName: web
      terminationGracePeriodSeconds: 1
      containers:
      - name: app
        image: holdfast.local/demo:latest
        imagePullPolicy: Never
        args: [serve]
        envFrom: [{configMapRef: {name: settings}}]
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 8080}]}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: web}}
---
{apiVersion: example.com/v1, kind: Gadget, metadata: {name: g}}
`
	kustomization := func(color string) string {
		return "namespace: shop\nresources: [app.yaml]\nconfigMapGenerator: [{name: settings, literals: [COLOR=" + color + "]}]\n"
	}
	// runningPod waits until exactly one pod runs, other than the given one.
	runningPod := func(not string) (name string) {
		t.Helper()
		n.eventually("one new pod runs", func() error {
			name = n.kubectl("get", "pods", "-n", "shop", "-o", "jsonpath={range .items[*]}{.metadata.name}:{.status.phase} {end}")
			if name = strings.TrimSpace(name); strings.Contains(name, " ") || !strings.HasSuffix(name, ":Running") || name == not {
				return fmt.Errorf("pods: %q", name)
			}
			return nil
		})
		return name
	}
	status := func(texts ...string) {
		t.Helper()
		n.eventually("status reports the problem", func() error {
			out, _ := n.try("status")
			return containsAll(out, texts...)
		})
	}

	shop := filepath.Join(n.report().ManifestDir, "shop")
	if err := os.Mkdir(shop, 0o755); err != nil {
		t.Fatal(err)
	}
	n.write("shop/kustomization.yaml", kustomization("red"))
	n.write("shop/app.yaml", app)
	n.write("z.yaml", "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n")
	first := runningPod("")
	n.kubectl("get", "-n", "shop", "service/web")
	status(`does not serve kind "Gadget"`)

	// An edit that can never run changes nothing, also after a restart of the agent.
	n.write("shop/app.yaml", strings.Replace(app, "latest", "${TAG}", 1))
	status("spec.template.spec.containers[0].image", "variables are not expanded")
	n.stopAgent()
	n.up()
	status("variables are not expanded")
	if got := runningPod(""); got != first {
		t.Errorf("got pod %s, want %s", got, first)
	}
	if out, _ := n.try("diff"); containsAll(out, "KEEP", "Deployment shop/web") != nil {
		t.Errorf("diff:\n%s", out)
	}

	// A generated ConfigMap that changes rolls the Deployment.
	n.write("shop/app.yaml", app)
	n.write("shop/kustomization.yaml", kustomization("blue"))
	runningPod(first)

	n.remove("z.yaml")
	if err := os.RemoveAll(shop); err != nil {
		t.Fatal(err)
	}
	n.eventually("the namespace is pruned", func() error {
		if out := n.kubectl("get", "namespace", "shop", "--ignore-not-found"); out != "" {
			return errors.New(out)
		}
		return nil
	})
	n.holdfast("status")
	n.holdfast("diff")
}
