//go:build full

package e2e

import (
	"encoding/base64"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/gitserver"
)

// TestApplicationCommands operates an application of files and one of a chart side by side.
func TestApplicationCommands(t *testing.T) {
	t.Parallel()
	const image = "127.0.0.1:5000/app:stable"
	images := registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)))
	publish := func(build string) {
		archive := archiveOf(t, ociimage.Image{Refs: []string{image}, Entrypoint: []string{"/demo"}, Files: map[string]ociimage.File{
			"/demo":  {Mode: 0o755, Content: readBytes(t, filepath.Join(binDir, "runtime", "demo"))},
			"/build": {Mode: 0o644, Content: []byte(build)},
		}})
		for _, req := range pushes(t, "app", "stable", archive) {
			images.ServeHTTP(httptest.NewRecorder(), req)
		}
	}
	publish("monday")
	host := newIsolatedHost(t)
	host.host.serveOn(t, "127.0.0.1:5000", images)
	n := host.startNode(t)

	workload := func(name, image, version string) string {
		return demoWorkload("StatefulSet", name, claimedData, image, "serve", mountsData+", env: [{name: V, value: '"+version+"'}]", "")
	}
	source := t.TempDir()
	for _, dir := range []string{filepath.Join(source, "templates"), filepath.Join(n.root, "manifests", "shop")} {
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	writeFile(t, source+"/Chart.yaml", "{apiVersion: v2, name: app, version: 1.0.0}")
	writeFile(t, source+"/templates/app.yaml", "# The wiki.\n"+workload("wiki", "{{ .Values.image }}", "{{ .Values.version }}")+serviceFor("wiki", "wiki", 8080))
	chart := base64.StdEncoding.EncodeToString(readBytes(t, n.packageChart(source)))
	write := func(image, version string) {
		n.write("shop/workload.yaml", workload("shop", image, version))
		n.write("shop/service.yaml", serviceFor("shop", "shop", 8080))
		n.write("wiki.yaml", fmt.Sprintf("{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: wiki}, spec: {chartContent: %s, values: {image: %q, version: %s}}}\n",
			chart, image, version))
	}

	apps := []string{"shop", "wiki"}
	// both runs a command for each application, whose name replaces APP.
	both := func(command string, code int, texts ...string) {
		n.t.Helper()
		for _, app := range apps {
			n.t.Log(n.wantResult(strings.ReplaceAll(command, "APP", app), code, texts...))
		}
	}
	serve := func(version string) {
		n.t.Helper()
		for _, app := range apps {
			n.waitForApp(app, version)
		}
	}
	const build = "kubectl exec APP-0 -- /demo cat /build"

	n.subtest("wait reports a good edit and a held one", func(*testing.T) {
		write(image, "first")
		both("wait APP", 0, "is Good at revision 1")
		both("kubectl exec APP-0 -- /demo write /data/note precious", 0)
		both("status APP", 0, "Good", "1/1", ":8080", image+"@", "default/data-", "Running")
		n.wantResult("__complete stop w", 0, "wiki\tGood")
		n.wantResult("__complete restore --application w", 0, "wiki\tGood")
		n.wantResult("__complete restore --claim d", 0, "default/data-wiki-0\twiki")
		n.wantResult("__complete volume export d", 0, "default/data-shop-0\tshop")
		n.wantResult("stop shpo", 1, "the node has shop, wiki")

		write(image+"-typo", "first")
		both("wait APP", 4, "is Held", "typo")
		n.wantResult("sources", 4, "shop is Held", "wiki is Held")

		write(image, "second")
		n.wantResult("wait", 0, "shop is Good at revision 2", "wiki is Good at revision 2")
	})

	n.subtest("update follows a tag, and restart does not", func(t *testing.T) {
		n.wantResult("update", 0, "No tag has moved")
		publish("tuesday")
		n.wantResult("update --dry-run", 0, "shop", "wiki", image)
		before := []string{n.waitForApp("shop"), n.waitForApp("wiki")}
		both("restart APP", 0)
		both("wait APP", 0)
		for i, app := range apps {
			if n.waitForApp(app) == before[i] {
				t.Errorf("%s still has its old pod", app)
			}
		}
		both(build, 0, "monday")

		n.wantResult("update", 0, "shop", "wiki")
		both("wait APP", 0)
		both(build, 0, "tuesday")
	})

	n.subtest("rollback returns to a revision's documents and image", func(*testing.T) {
		both("rollback APP 99", 1, "99")
		both("rollback APP 1", 0, "revision 1")
		serve("first")
		both(build, 0, "monday")
		both("history APP", 0, "1 (applied)", image+"@")
		both("wait APP", 4, "is RolledBack")

		write(image, "third")
		both("wait APP", 0)
		serve("third")
	})

	for _, pair := range [][2]string{{"shop", "wiki"}, {"wiki", "shop"}} {
		stopped, paused := pair[0], pair[1]
		n.subtest(stopped+" stays stopped and "+paused+" paused across a reboot", func(t *testing.T) {
			n.holdfast("stop", stopped)
			n.wantResult("kubectl get pod "+stopped+"-0", 1, "NotFound")
			n.holdfast("pause", paused)
			n.kubectl("set", "env", "statefulset/"+paused, "V=repaired")
			n.waitForApp(paused, "repaired")
			write(image, "after-"+paused)

			n.losePower()
			n.up()
			n.awaitOutput("kubectl exec "+paused+"-0 -- /demo cat /data/note", "precious")
			n.wantResult("wait", 0, stopped+" is Stopped", paused+" is Paused")
			n.wantResult("kubectl get statefulset -o yaml "+paused, 0, "value: repaired")
			n.wantResult("kubectl get statefulset "+stopped, 1, "NotFound")
			if out := n.wantResult("status "+stopped, 0, "holdfast start "+stopped); strings.Contains(out, "ServiceWithoutEndpoints") {
				t.Errorf("the stopped application has a problem:\n%s", out)
			}
			n.eventually("the node has no error", n.hasErrors())

			n.holdfast("start", stopped)
			n.holdfast("resume", paused)
			both("wait APP", 0)
			serve("after-" + paused)
			both("kubectl exec APP-0 -- /demo cat /data/note", 0, "precious")
		})
	}
}

func TestWaitForCommit(t *testing.T) {
	t.Parallel()
	s := gitserver.Start(t)
	push := func(container string) string {
		return s.Commit("edit", commitFiles{"web.yaml": demoWorkload("Deployment", "web", "", demoImage, "serve", container, "")})
	}
	good := push("")
	n := newNode(t)
	n.flags = configFlags(t, overHTTPS(s, ""))
	n.up()
	n.wantResult("wait --commit "+good, 0, "web is Good")
	n.wantResult("history web", 0, good[:12])

	held := push("envFrom: [{secretRef: {name: absent}}]")
	n.wantResult("wait --commit "+held[:7], 4, "web is Held", "absent")
	n.wantResult("sources fetch", 4, held[:12], "1 Held", "absent")
	n.wantResult("wait --commit "+good, 1, "replaced by "+held[:12])
	n.wantResult("wait --commit 0000000 --timeout 1s", 124, "no outcome")

	n.wantResult("wait --commit "+push("imag: x"), 4, "unknown field")
	n.wantResult("wait --commit "+push(""), 0, "web is Good")
}
