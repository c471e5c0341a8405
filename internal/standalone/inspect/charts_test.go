package inspect

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kube/chartfiles"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/version"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const appChart = "apiVersion: v2\nname: app\nversion: 1.0.0\n"

// textOf returns the template of a ConfigMap with one value.
func textOf(expression string) string {
	return "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: app}\ndata:\n  text: {{ " + expression + " }}\n"
}

// writeApp returns a directory with a HelmChart that has further fields, its chart app, and more files.
func writeApp(t *testing.T, spec string, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	testkit.WriteFile(t, dir+"/app.yaml", "{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: app}, spec: {chart: ./app, "+spec+"}}\n")
	testkit.WriteFile(t, dir+"/app/Chart.yaml", appChart)
	for name, text := range files {
		testkit.WriteFile(t, filepath.Join(dir, name), text)
	}
	return dir
}

func randomText(size int) string {
	data := make([]byte, size)
	rand.Read(data)
	return base64.StdEncoding.EncodeToString(data)
}

func TestCheckRendersCharts(t *testing.T) {
	t.Setenv("HOLDFAST_RUNTIME_DIR", testenv.RuntimeDir(t))
	type files = map[string]string
	const (
		template   = "app/templates/a.yaml"
		fromSecret = "valuesSecrets: [{name: db, keys: [values.yaml]}]"
		lookup     = `(lookup "v1" "Secret" "default" "db").data.password`
		schema     = `{"required": ["password"]}`
	)
	required := textOf(`required "set the password" .Values.password`)
	secret := func(values string) string {
		return fmt.Sprintf("{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {values.yaml: %q}}\n", values)
	}
	minor := version.Kubernetes[:strings.LastIndex(version.Kubernetes, ".")]

	for name, test := range map[string]struct {
		spec             string
		files            files
		problem, warning string
	}{
		"values of each source": {spec: "valuesFiles: [a.yaml], values: {b: 1}, set: {c: x}, targetNamespace: shop, " + fromSecret, files: files{
			template: textOf(`ternary "a" nil (eq (print .Values.a .Values.b .Values.c .Values.d .Values.e .Release.Namespace) "x1xxxshop") | required "wrong values"`),
			"a.yaml": "a: x\n", "db.yaml": secret("d: x"),
			"config.yaml": "{apiVersion: helm.cattle.io/v1, kind: HelmChartConfig, metadata: {name: app}, spec: {values: {e: x}}}\n",
		}},
		"a custom resource": {files: files{template: "{apiVersion: example.com/v1, kind: Widget, metadata: {name: a}}\n"}},
		"a remote schema":   {files: files{"app/values.schema.json": `{"$ref": "https://schemas.example/a.json"}`}},
		"a base chart": {files: files{
			"app/Chart.yaml": appChart + "dependencies: [{name: base, version: 1.x, repository: 'file://../base'}]\n", template: textOf(`include "text" .`),
			"base/Chart.yaml": "{apiVersion: v2, name: base, version: 1.0.0, type: library}", "base/templates/_a.tpl": `{{ define "text" }}a{{ end }}`,
		}},
		"a large ignored file": {files: files{"app/logo.png": randomText(1 << 20), "app/.helmignore": "*.png\n"}},
		"a large text":         {files: files{"app/rows.txt": strings.Repeat("row\n", 1<<19)}},
		"this Kubernetes":      {files: files{"app/Chart.yaml": appChart + "kubeVersion: " + minor + ".x\n"}},

		"a missing value": {files: files{template: required}, problem: "app/templates/a.yaml:5:11): set the password; fix the chart or its values"},
		"invalid YAML":    {files: files{template: "a: [\n"}, problem: "YAML parse error on app/templates/a.yaml"},
		"a wrong type":    {files: files{template: textOf("1000")}, problem: "ConfigMap default/app with a value of the wrong type in data"},
		"a library":       {spec: fromSecret, files: files{"app/Chart.yaml": appChart + "type: library\n"}, problem: "library charts are not installable"},
		"no version":      {spec: fromSecret, files: files{"app/Chart.yaml": "apiVersion: v2\nname: app\n"}, problem: "chart.metadata.version is required"},
		"invalid defaults": {
			spec: fromSecret, files: files{"app/values.yaml": "a: [\n"}, problem: "cannot load values.yaml",
		},
		"an old Kubernetes": {spec: fromSecret, files: files{"app/Chart.yaml": appChart + "kubeVersion: <1.20.0\n"}, problem: "chart requires kubeVersion"},
		"a remote dependency": {
			spec:    fromSecret,
			files:   files{"app/Chart.yaml": appChart + "dependencies: [{name: db, version: 1.0.0, repository: 'oci://registry.example'}]\n"},
			problem: "does not have its dependencies: db; vendor them",
		},
		"a syntax error next to a lookup": {files: files{template: textOf(lookup) + "{{ end }}"}, problem: "parse error at (app/templates/a.yaml:6)"},
		"a schema next to a lookup":       {files: files{template: textOf(lookup), "app/values.schema.json": schema}, problem: "missing property 'password'"},
		"an error that quotes a secret": {
			spec: fromSecret, files: files{template: textOf("fail .Values.password"), "db.yaml": secret("password: hunter22")}, problem: "): ***",
		},
		"a large file": {
			spec: fromSecret, files: files{"app/docs/logo.png": randomText(900 << 10), "app/a.txt": strings.Repeat("a", 2<<20)},
			problem: "are the file docs/logo.png; the limit is 1024 KiB; " + chartfiles.IgnoreHint,
		},
		"large values": {spec: "valuesFiles: [a.yaml]", files: files{"a.yaml": "a: " + randomText(900<<10)}, problem: "are the HelmChart's values"},

		"a lookup":                {files: files{template: textOf(lookup)}, warning: "needs the API"},
		"a lookup in the values":  {spec: "set: {a: '{{ " + lookup + " }}'}", files: files{template: textOf("tpl .Values.a .")}, warning: "needs the API"},
		"a CRD of another chart":  {files: files{template: `{{ if not (.Capabilities.APIVersions.Has "example.com/v1") }}{{ fail "no CRD" }}{{ end }}`}, warning: "needs the API"},
		"a Secret on the node":    {spec: fromSecret, files: files{template: required}, warning: "needs the values of Secret default/db"},
		"a placeholder":           {spec: fromSecret, files: files{"app/values.schema.json": schema, "db.yaml": secret("")}, warning: "needs the values of Secret default/db"},
		"a Secret that is unused": {spec: fromSecret, files: files{template: textOf(`"a"`)}},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := Check(t.Context(), CheckConfig{NodeName: "edge-1", Paths: []string{writeApp(t, test.spec, test.files)}})
			testkit.Must(t, err)
			wantFinding(t, "problems", got.Problems, test.problem)
			wantFinding(t, "warnings", slices.DeleteFunc(got.Warnings, func(p health.Problem) bool { return p.Code != health.HelmChartNotRendered }), test.warning)
		})
	}
}

// wantFinding expects one finding that contains a text, or none if the text is empty.
func wantFinding(t *testing.T, what string, got []health.Problem, want string) {
	t.Helper()
	if want == "" && len(got) > 0 || want != "" && (len(got) != 1 || !strings.Contains(got[0].String(), want)) {
		t.Errorf("got the %s %v, want %q", what, got, want)
	}
}

func TestCheckWithoutHelm(t *testing.T) {
	t.Setenv("HOLDFAST_RUNTIME_DIR", t.TempDir())
	got, err := Check(t.Context(), CheckConfig{NodeName: "edge-1", Paths: []string{writeApp(t, "", nil)}})
	testkit.Must(t, err)
	wantFinding(t, "problems", got.Problems, "")
	wantFinding(t, "warnings", got.Warnings, "the bundled Helm is missing")
}

// A chart whose dependencies Helm has vendored must keep its archive, or the release would be upgraded.
func TestVendoredChartKeepsItsArchive(t *testing.T) {
	helm := filepath.Join(testenv.RuntimeDir(t), "helm")
	dir := writeApp(t, "", map[string]string{
		"app/Chart.yaml": appChart + "dependencies: [{name: base, version: 1.x, repository: 'file://../base', alias: web}]\n",
		"base/Chart.yaml": `# The base of all applications.
apiVersion: v2
name: base
version: 1.0.0
appVersion: 1.10
annotations: {}
description: >
  two
  lines
dependencies: [{name: common, version: "*", repository: "file://../common", tags: [], import-values: [{child: a, parent: b}]}]
`,
		"base/.helmignore": "docs/\n", "base/docs/a.txt": "a", "base/values.yaml": "\uFEFFa: b # c\n", "base/values.schema.json": "{}",
		"base/templates/a.yaml": textOf(`"a"`), "base/templates/.hidden": "a",
		"common/Chart.yaml": "name: common\nversion: 0.1\n",
	})
	for _, chart := range []string{"base", "app"} {
		cmd := exec.CommandContext(t.Context(), helm, "dependency", "update", filepath.Join(dir, chart))
		cmd.Env = []string{"HOME=" + t.TempDir()}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	embedded := func() []byte {
		t.Helper()
		set, _, err := manifestdir.Read(manifestdir.ReadConfig{Dir: dir, Recursive: true, Parser: apikinds.NewParser()})
		if err != nil || len(set.Documents) != 1 {
			t.Fatalf("got %v and %v, want the HelmChart", set.Problems, err)
		}
		content, _, _ := unstructured.NestedString(set.Documents[0].Object.(*unstructured.Unstructured).Object, "spec", "chartContent")
		archive, err := base64.StdEncoding.DecodeString(content)
		testkit.Must(t, err)
		return archive
	}

	var own []chartfiles.File
	for _, name := range []string{"Chart.lock", "Chart.yaml", "charts/base-1.0.0.tgz"} {
		data, err := os.ReadFile(filepath.Join(dir, "app", name))
		testkit.Must(t, err)
		own = append(own, chartfiles.File{Name: name, Data: data})
	}
	want, err := chartfiles.Pack(own)
	testkit.Must(t, err)
	if !bytes.Equal(embedded(), want) {
		t.Error("the archive is not that of the chart's own directory")
	}

	testkit.WriteFile(t, dir+"/common/values.yaml", "edited: true\n")
	if !bytes.Contains(embedded(), []byte("edited: true")) {
		t.Error("an edit of a dependency's dependency has no effect")
	}
}
