package manifestdir

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func chartWithDependency(name, dependency, path string) string {
	return fmt.Sprintf("name: %s\nversion: 1.0.0\ndependencies: [{name: %s, repository: 'file://%s'}]\n", name, dependency, path)
}

func TestDependencyIsEmbedded(t *testing.T) {
	files := map[string]string{
		"app.yaml":                     helmChart("chart: ./.link"),
		"charts/app/Chart.yaml":        chartWithDependency("app", "base", "../base"),
		"charts/app/.helmignore":       "*.tpl\n",
		"charts/base/Chart.yaml":       chartWithDependency("base", "common", "../../lib/common/"),
		"charts/base/.helmignore":      "*.png\n",
		"charts/base/logo.png":         "image",
		"charts/base/templates/_b.tpl": "first",
		"lib/common/Chart.yaml":        "name: common\nversion: 2.0.0\n",
	}
	dir := writeChart(t, files)
	testkit.Must(t, os.Symlink("charts/app", dir+"/.link"))
	s := newScanner(Config{Dir: dir, Recursive: true, Parser: chartParser})
	embedded := func() map[string]string {
		t.Helper()
		f := s.scan().files["app.yaml"]
		if len(f.documents) != 1 {
			t.Fatalf("got %v, want the HelmChart", f.problems)
		}
		return embeddedFiles(t, f.documents[0])
	}

	const base = "charts/base-1.0.0/"
	want := map[string]string{
		"Chart.yaml": files["charts/app/Chart.yaml"], ".helmignore": "*.tpl\n", "templates/a.yaml": "kind: {{ .Values.kind }}\n",
		base + "Chart.yaml": files["charts/base/Chart.yaml"], base + ".helmignore": "*.png\n", base + "templates/_b.tpl": "first",
		base + "charts/common-2.0.0/Chart.yaml": files["lib/common/Chart.yaml"],
	}
	if diff := cmp.Diff(embedded(), want); diff != "" {
		t.Errorf("files (-got +want):\n%s", diff)
	}

	testkit.WriteFile(t, dir+"/charts/base/templates/_b.tpl", "the second")
	if got := embedded()[base+"templates/_b.tpl"]; got != "the second" {
		t.Errorf("got %q after an edit of the dependency", got)
	}
	used, err := Used(ReadConfig{Dir: dir, Recursive: true, Parser: chartParser})
	if !slices.Contains(used, resolve(dir)+"/lib/common/Chart.yaml") {
		t.Errorf("got %v and %v, want the dependencies among the used files", used, err)
	}
}

func TestInvalidDependencies(t *testing.T) {
	const outside = ": it leads out of the manifest directory"
	for name, test := range map[string]struct{ path, link, target, want string }{
		"outside":           {path: "../../../outside", want: "dependency base: ../outside/Chart.yaml" + outside},
		"a link to outside": {"../link", "charts/link", "../../outside", "charts/link/Chart.yaml" + outside},
		"a link within it":  {"../base", "charts/base/files", "../../../outside", "charts/base/files" + outside},
		"an absolute path":  {path: "/charts/base", want: "/charts/base is not a relative path"},
		"missing":           {path: "../absent", want: "charts/absent/Chart.yaml: no such file or directory; correct the dependency's"},
		"a cycle":           {path: "../cycle", want: "charts/app: the chart depends on itself"},
		"not vendored":      {path: "../remote", want: "charts/remote: the chart's charts/ does not have its dependencies: db; vendor them"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := writeChart(t, map[string]string{
				"app.yaml":                 helmChart("chart: ./charts/app"),
				"charts/app/Chart.yaml":    chartWithDependency("app", "base", test.path),
				"charts/base/Chart.yaml":   "name: base\nversion: 1.0.0\n",
				"charts/cycle/Chart.yaml":  chartWithDependency("base", "app", "../app"),
				"charts/remote/Chart.yaml": "name: base\nversion: 1.0.0\ndependencies: [{name: db, repository: 'oci://registry.example'}]\n",
				"../outside/Chart.yaml":    "name: base\nversion: 1.0.0\n",
			})
			if test.link != "" {
				testkit.Must(t, os.Symlink(test.target, dir+"/"+test.link))
			}
			set := readCharts(t, dir)
			if got := fmt.Sprint(set.Problems); len(set.Documents) > 0 || !strings.Contains(got, "app.yaml:5") || !strings.Contains(got, test.want) {
				t.Errorf("got %d documents and %s, want only %q at the field", len(set.Documents), got, test.want)
			}
		})
	}
}
