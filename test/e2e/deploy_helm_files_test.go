//go:build full

package e2e

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestChartFiles has the forms in which a repository keeps its charts.
func TestChartFiles(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t)
	served := t.TempDir()
	w.host.serveOn(t, "127.0.0.1:5000", http.FileServer(http.Dir(served)))

	n.subtest("a directory", func(t *testing.T) { testChartDirectory(t, n) })
	n.subtest("a range", func(t *testing.T) { testChartRange(t, n, served) })
	n.subtest("a remote schema", func(t *testing.T) { testRemoteSchema(t, n) })
	n.subtest("a restart during a hook", func(t *testing.T) { testRestartDuringInstallation(t, n) })
	n.subtest("a template of its own namespace", func(t *testing.T) {
		writeTree(t, filepath.Join(n.root, "manifests"), map[string]string{
			"charts/own/Chart.yaml":         "{apiVersion: v2, name: own, version: 1.0.0}",
			"charts/own/templates/own.yaml": "apiVersion: v1\nkind: Namespace\nmetadata:\n  name: {{ .Release.Namespace }}\n  labels: {from: chart}\n",
			"own.yaml":                      helmChartFile("own", "chart: ./charts/own, targetNamespace: own, createNamespace: true"),
		})
		n.awaitOutput("kubectl get namespace own --show-labels", "from=chart")
		n.awaitState("own", "Good", "")
	})
	n.subtest("a HelmRelease", func(*testing.T) {
		n.write("flux.yaml", "{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: flux}}")
		n.awaitOutput("status -o json", "install Flux with its controllers", "by a HelmChart")
	})
}

func helmChartFile(name, spec string) string {
	return fmt.Sprintf("{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: %s}, spec: {%s}}\n", name, spec)
}

// awaitChartText waits until the release of textTemplate has a text, and its application is in a state.
func awaitChartText(n *node, name, text, state string) {
	n.t.Helper()
	n.awaitOutput("kubectl get -o yaml configmap "+name, "text: "+text+"\n")
	n.awaitState(name, state, "")
}

func testChartDirectory(t *testing.T, n *node) {
	const template = "charts/site/templates/map.yaml"
	dir := filepath.Join(n.root, "manifests")
	textWith := func(prefix string) string {
		return strings.Replace(textTemplate, "quote .Values.text", `print "`+prefix+`" .Values.text`, 1)
	}
	writeTree(t, dir, map[string]string{
		"charts/site/Chart.yaml":  "{apiVersion: v2, name: site, version: 1.0.0}",
		"charts/site/values.yaml": "text: default\n",
		template:                  textTemplate,
		"first.yaml":              "text: first\n",
		"second.yaml":             "---\ntext: second\n",
		"site.yaml":               helmChartFile("site", "chart: ./charts/site, valuesFiles: [first.yaml, second.yaml]"),
	})
	awaitChartText(n, "site", "second", "Good")
	n.holdfast("check", dir)
	n.write("second.yaml", "text: edited\n")
	awaitChartText(n, "site", "edited", "Good")

	// An edit of a template is checked, compared and rolled back like any other.
	workTree := t.TempDir()
	testkit.Must(t, os.CopyFS(workTree, os.DirFS(dir)))
	writeFile(t, filepath.Join(workTree, template), textWith("new-"))
	out, _ := n.try("diff", workTree+"/site.yaml")
	n.wantOutput(out, "release default/site is upgraded", "spec.chartContent[templates/map.yaml]")
	n.write(template, "{{ .Values.absent.field }}\n")
	n.awaitState("site", "Held", "nil pointer")
	n.write(template, textWith("new-"))
	awaitChartText(n, "site", "new-edited", "Good")
	n.holdfast("rollback", "site")
	awaitChartText(n, "site", "edited", "RolledBack")
	out, _ = n.try("diff")
	n.wantOutput(out, "UPDATE", "rolled back")

	writeTree(t, dir, map[string]string{
		"charts/common/Chart.yaml":          "{apiVersion: v2, name: common, version: 1.0.0, type: library}",
		"charts/common/templates/_text.tpl": `{{ define "text" }}common{{ end }}`,
		"charts/site/Chart.yaml":            `{apiVersion: v2, name: site, version: 1.0.0, dependencies: [{name: common, version: 1.0.0, repository: "file://../common"}]}`,
		template:                            strings.Replace(textTemplate, "quote .Values.text", `include "text" .`, 1),
	})
	awaitChartText(n, "site", "common", "Good")

	// An edit of a dependency takes effect, even after Helm has copied the dependency into the chart.
	n.env = append(n.env, "HELM_CACHE_HOME="+t.TempDir(), "HELM_CONFIG_HOME="+t.TempDir())
	n.holdfast("helm", "dependency", "update", dir+"/charts/site")
	n.write("charts/common/templates/_text.tpl", `{{ define "text" }}shared{{ end }}`)
	awaitChartText(n, "site", "shared", "Good")

	// The node and check reject the same chart, with the same message.
	noise := make([]byte, 800<<10)
	rand.Read(noise)
	writeFile(t, dir+"/charts/site/screenshot.png", string(noise))
	n.awaitState("site", "Held", "are the file screenshot.png")
	n.wantOutput(n.exits(1, "check", dir), "are the file screenshot.png", ".helmignore")
	n.write("charts/site/.helmignore", "*.png\n")
	awaitChartText(n, "site", "shared", "Good")
	n.holdfast("check", dir)

	testkit.Must(t, os.Symlink(t.TempDir(), dir+"/charts/site/files"))
	n.awaitChartProblem("charts/site/files: it leads out of the manifest directory")
	testkit.Must(t, os.Remove(dir+"/charts/site/files"))
	n.awaitChartProblem()

	// The node acts only on the HelmCharts of its files, so one in the API reads no directory.
	n.kubectlIn(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: helmcharts.helm.cattle.io},
  spec: {group: helm.cattle.io, scope: Namespaced, names: {plural: helmcharts, kind: HelmChart},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`, "apply", "-f", "-")
	n.eventually("the API has a HelmChart", func() error {
		_, err := n.tryKubectl(helmChartFile("posted", "chart: ./charts/site, valuesFiles: [first.yaml]"), "apply", "-f", "-")
		return err
	})

	// A restart upgrades nothing.
	history := n.holdfast("helm", "history", "site")
	n.stopAgent()
	n.up()
	awaitChartText(n, "site", "shared", "Good")
	if got := n.holdfast("helm", "history", "site"); got != history {
		t.Errorf("got the history\n%s\nwant\n%s", got, history)
	}
	if got := n.holdfast("helm", "list") + n.kubectl("get", "helmchart", "posted", "-o", "jsonpath={.spec}"); strings.Contains(got, "posted") || strings.Contains(got, "Content") {
		t.Errorf("the node has acted on a HelmChart of the API:\n%s", got)
	}
}

func testChartRange(t *testing.T, n *node, served string) {
	publish := func(version string) {
		template := strings.Replace(textTemplate, "quote .Values.text", "print .Values.text .Chart.Version", 1)
		archive := n.chartOf("text", version, map[string]string{"templates/map.yaml": template})
		writeFile(t, filepath.Join(served, filepath.Base(archive)), read(t, archive))
		n.holdfast("helm", "repo", "index", served)
	}
	write := func(text string) {
		n.write("range.yaml", helmChartFile("range", `repo: "http://127.0.0.1:5000", chart: text, version: 1.0.x, set: {text: `+text+"}"))
	}
	publish("1.0.0")
	write("a")
	awaitChartText(n, "range", "a1.0.0", "Good")
	n.wantOutput(n.holdfast("update", "range"), "No tag has moved")

	publish("1.0.1+b")
	publish("1.1.0")
	n.wantOutput(n.holdfast("update", "--dry-run"), "chart text", "1.0.0", "1.0.1+b")
	awaitChartText(n, "range", "a1.0.0", "Good")
	n.holdfast("update")
	awaitChartText(n, "range", "a1.0.1+b", "Good")

	// Neither a restart nor an edit changes the version.
	publish("1.0.2")
	n.stopAgent()
	n.up()
	write("b")
	awaitChartText(n, "range", "b1.0.1+b", "Good")

	// Only an update by name tries a version again that was rolled back.
	n.holdfast("update")
	awaitChartText(n, "range", "b1.0.2", "Good")
	n.holdfast("rollback", "range")
	awaitChartText(n, "range", "b1.0.1+b", "RolledBack")
	write("c")
	awaitChartText(n, "range", "c1.0.1+b", "Good")
	n.wantOutput(n.holdfast("update"), "Skipping the newest chart text")
	n.holdfast("update", "range")
	awaitChartText(n, "range", "c1.0.2", "Good")

	// No version is the range of all versions.
	n.write("range.yaml", helmChartFile("range", `repo: "http://127.0.0.1:5000", chart: text, set: {text: d}`))
	awaitChartText(n, "range", "d1.1.0", "Good")
	n.wantOutput(n.holdfast("update", "range"), "No tag has moved")
	publish("2.0.0")
	n.holdfast("update", "range")
	awaitChartText(n, "range", "d2.0.0", "Good")
}

func testRemoteSchema(t *testing.T, n *node) {
	const remote = "charts/schema/charts/sub/values.schema.json"
	writeTree(t, filepath.Join(n.root, "manifests"), map[string]string{
		"charts/schema/Chart.yaml":            "{apiVersion: v2, name: schema, version: 1.0.0}",
		"charts/schema/templates/map.yaml":    textTemplate,
		"charts/schema/values.schema.json":    `{"properties": {"text": {"type": "string"}}}`,
		"charts/schema/charts/sub/Chart.yaml": "{apiVersion: v2, name: sub, version: 1.0.0}",
		remote:                                `{"$ref": "http://127.0.0.1:5000/common.json"}`,
	})
	n.write("schema.yaml", helmChartFile("schema", "chart: ./charts/schema, set: {text: valid}"))
	awaitChartText(n, "schema", "valid", "Good")
	n.waitForFileProblem(health.HelmSchemaSkipped, "schema.yaml")

	// The chart's other schema still applies.
	n.write("schema.yaml", helmChartFile("schema", "chart: ./charts/schema, set: {text: 1}"))
	n.awaitState("schema", "Held", "want string")

	n.write(remote, "{}")
	n.write("schema.yaml", helmChartFile("schema", "chart: ./charts/schema, set: {text: local}"))
	awaitChartText(n, "schema", "local", "Good")
	n.eventually("the warning ends", func() error {
		if health.Has(n.problems(), health.HelmSchemaSkipped) {
			return fmt.Errorf("got %v", n.problems())
		}
		return nil
	})
}

func testRestartDuringInstallation(_ *testing.T, n *node) {
	n.write("hooked.yaml", n.inlineChart("hooked", textTemplate+`---
apiVersion: batch/v1
kind: Job
metadata: {name: hook, annotations: {helm.sh/hook: post-install}}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: c, image: "`+demoImage+`", args: [echo], envFrom: [{configMapRef: {name: gate}}]}]
`, "set: {text: done}"))
	n.awaitOutput("kubectl get jobs", "hook")
	n.stopAgent()
	n.up()
	n.kubectl("create", "configmap", "gate")
	awaitChartText(n, "hooked", "done", "Good")
	n.wantOutput(n.holdfast("helm", "status", "hooked"), "STATUS: deployed")
}
