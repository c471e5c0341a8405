//go:build full

package e2e

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/hostimage"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// supervisedImage returns an image in which s6 is process 1, and restarts nginx whenever it exits.
func supervisedImage(t *testing.T, ref string) ociimage.Image {
	t.Helper()
	programs := map[string]string{}
	for _, name := range []string{"s6-svscan", "s6-supervise"} {
		programs["/usr/bin/"+name] = hostimage.Program(t, name)
	}
	image := nginxImage(t)
	maps.Copy(image.Files, programFiles(t, programs))
	image.Files["/service/nginx"] = ociimage.File{Mode: fs.ModeDir | 0o755}
	image.Files["/service/nginx/run"] = ociimage.File{Mode: 0o755, Content: []byte("#!/bin/sh\nexec nginx -g 'daemon off;'\n")}
	image.Refs = []string{ref}
	image.Cmd = []string{"s6-svscan", "/service"}
	image.Env = []string{"PATH=/usr/bin:/bin"}
	image.StopSignal = ""
	return image
}

func TestCrashUnderASupervisorIsRolledBack(t *testing.T) {
	t.Parallel()
	const image = "holdfast.local/supervised:1"
	n := newIsolatedHost(t).startNode(t)
	n.importImage(supervisedImage(t, image))
	write := func(directive string) {
		web := demoWorkload("Deployment", "web", "", image, "", "volumeMounts: [{name: site, mountPath: /etc/nginx/conf.d}]", "volumes: [{name: site, configMap: {name: site}}]")
		// The default is ten minutes.
		n.write("web.yaml", annotated(web, "holdfast.dev/progress-deadline: 90s")+fmt.Sprintf(`---
{apiVersion: v1, kind: ConfigMap, metadata: {name: site}, data: {site.conf: "server { %s 8080; return 200 'hello from web'; }"}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}
`, directive))
	}
	write("listen")
	n.awaitServer("web", 80)
	n.holdfast("wait", "web")

	write("lisen")
	n.awaitState("web", "RolledBack", "no longer accepts connections on TCP port 8080")
	n.wantOutput(n.exits(4, "wait", "web"), `unknown directive "lisen"`)
	n.awaitServer("web", 80)
}

func TestUnreachableApplicationIsNotGood(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	const ingress = `---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: first}, spec: {defaultBackend: {service: {name: first, port: {number: 8000}}}}}
`
	n.write("first.yaml", publishedApp("first", "first", 80)+ingress)
	n.awaitServer("first", 80)
	n.write("second.yaml", publishedApp("second", "second", 80))

	n.wantOutput(n.exits(4, "wait", "second"), "second is Degraded", "already used by Service default/first")
	n.wantOutput(n.exits(4, "status", "second"), "Degraded")
	n.wantOutput(n.holdfast("wait", "first"), "first is Good")
	n.eventually("the Ingress's port is a warning", n.hasWarning("Ingress default/first", "Service first has no port 8000"))
}

func TestTypoInAGeneratedConfigMapIsRolledBack(t *testing.T) {
	t.Parallel()
	const image = "holdfast.local/nginx:1"
	n := newIsolatedHost(t).startNode(t)
	nginx := nginxImage(t)
	nginx.Refs = []string{image}
	n.importImage(nginx)
	write := func(directive string) {
		n.write("web/kustomization.yaml", fmt.Sprintf(`resources: [web.yaml]
configMapGenerator: [{name: site, literals: ["site.conf=server { %s 8080; return 200 'hello from web'; }"]}]
`, directive))
	}
	testkit.Must(t, os.Mkdir(filepath.Join(n.root, "manifests", "web"), 0o755))
	write("listen")
	n.write("web/web.yaml", demoWorkload("Deployment", "web", "", image, "",
		"ports: [{containerPort: 8080, hostPort: 80}], volumeMounts: [{name: site, mountPath: /etc/nginx/conf.d}, {name: data, mountPath: /data}]",
		"volumes: [{name: site, configMap: {name: site}}, {name: data, persistentVolumeClaim: {claimName: data}}]")+`---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
`)
	n.awaitServer("web", 80)
	n.holdfast("wait", "web")

	write("lisen")
	n.awaitState("web", "RolledBack", "keeps exiting")
	n.awaitServer("web", 80)
}

// TestStatusRightAfterUp starts a node with a revision on trial, whose pod's address no longer responds.
func TestStatusRightAfterUp(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	n.write("web.yaml", publishedApp("web", "web", 80))
	n.awaitServer("web", 80)
	n.holdfast("down")
	n.up()

	if report := n.report(); len(report.Applications) != 1 && report.Incomplete() == nil {
		t.Errorf("got the applications %+v, and no word that the report is incomplete", report.Applications)
	}
}
