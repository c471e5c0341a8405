package manifestdir

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// chartParser accepts custom resources.
var chartParser = parser.WithAllKinds([]manifest.Kind{})

func helmChart(spec string) string {
	return "apiVersion: helm.cattle.io/v1\nkind: HelmChart\nmetadata: {name: app}\nspec:\n  " + spec + "\n"
}

// writeChart returns a manifest directory with the chart charts/app and some further files.
func writeChart(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "manifests")
	testkit.WriteFile(t, dir+"/charts/app/Chart.yaml", "name: app\n")
	testkit.WriteFile(t, dir+"/charts/app/templates/a.yaml", "kind: {{ .Values.kind }}\n")
	for name, text := range files {
		testkit.WriteFile(t, filepath.Join(dir, name), text)
	}
	return dir
}

func readCharts(t *testing.T, dir string, active ...manifest.Document) Set {
	t.Helper()
	set, _, err := Read(ReadConfig{Dir: dir, Recursive: true, Parser: chartParser, Active: active})
	testkit.Must(t, err)
	return set
}

func unpack(t *testing.T, archive []byte) map[string]string {
	t.Helper()
	unzipped, err := gzip.NewReader(bytes.NewReader(archive))
	testkit.Must(t, err)
	packed, err := io.ReadAll(unzipped) // which verifies the checksum
	testkit.Must(t, err)
	files := map[string]string{}
	for r := tar.NewReader(bytes.NewReader(packed)); ; {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		testkit.Must(t, err)
		data, err := io.ReadAll(r)
		testkit.Must(t, err)
		files[strings.TrimPrefix(header.Name, "chart/")] = string(data)
	}
}

func embeddedFiles(t *testing.T, d manifest.Document) map[string]string {
	t.Helper()
	archive, err := base64.StdEncoding.DecodeString(specField(d.Object.(*unstructured.Unstructured), "chartContent"))
	testkit.Must(t, err)
	return unpack(t, archive)
}

func TestChartIsEmbedded(t *testing.T) {
	dir := writeChart(t, map[string]string{
		"shop/app.yaml":                    helmChart("chart: ../charts/app\n  valuesFiles: [a.yaml, b.yaml, empty.yaml]\n  valuesContent: 'c: 3'"),
		"shop/a.yaml":                      "a: 1",
		"shop/b.yaml":                      "kind: b\nspec: {}\n", // it resembles a manifest
		"shop/empty.yaml":                  "",
		"charts/app/.helmignore":           "docs/\n",
		"charts/app/docs/large.txt":        "text",
		"charts/app/.git/HEAD":             "text",
		"charts/app/templates/.a.yaml.swp": "text",
		"charts/app/files/.htaccess":       "deny",
		"charts/common/Chart.yaml":         "name: common\n",
		"charts/unused/Chart.yaml":         "name: unused\n",
		"charts/unused/templates/b.yaml":   configMap("b", "1"),
	})
	testkit.Must(t, os.Mkdir(dir+"/charts/app/charts", 0o755))
	testkit.Must(t, os.Symlink("../../common", dir+"/charts/app/charts/common"))

	set := readCharts(t, dir)
	if len(set.Documents) != 1 || len(set.Problems) > 0 {
		t.Fatalf("got %s with %v, want only the HelmChart", show(state{set: set}), set.Problems)
	}
	want := map[string]string{
		"Chart.yaml": "name: app\n", "templates/a.yaml": "kind: {{ .Values.kind }}\n", ".helmignore": "docs/\n",
		"files/.htaccess": "deny", "charts/common/Chart.yaml": "name: common\n",
	}
	if diff := cmp.Diff(embeddedFiles(t, set.Documents[0]), want); diff != "" {
		t.Errorf("files (-got +want):\n%s", diff)
	}
	const values = `"valuesContent":"a: 1\n---\nkind: b\nspec: {}\n---\n\n---\nc: 3"}}`
	if got := set.Documents[0].Written; !bytes.HasSuffix(got, []byte(values)) {
		t.Errorf("got %s, want it to end in %s", got, values)
	}
	if want := []string{"charts/common/Chart.yaml", "charts/unused/Chart.yaml"}; !slices.Equal(set.Ignored, want) {
		t.Errorf("ignored: got %v, want %v", set.Ignored, want)
	}
}

func TestInvalidChartPaths(t *testing.T) {
	const chart, outside = "chart: ./charts/app", ": it leads out of the manifest directory"
	for name, test := range map[string]struct{ spec, link, target, want string }{
		"a chart outside":            {spec: "chart: ../outside", want: "../outside/Chart.yaml" + outside},
		"values outside":             {spec: "valuesFiles: [../outside/Chart.yaml]", want: "../outside/Chart.yaml" + outside},
		"a link to a chart":          {"chart: ./.link", ".link", "../outside", ".link/Chart.yaml" + outside},
		"a link to values":           {"valuesFiles: [.link]", ".link", "../outside/Chart.yaml", ".link" + outside},
		"a link in a chart":          {chart, "charts/app/files", "../../../outside", "charts/app/files" + outside},
		"a link as the ignore file":  {chart, "charts/app/.helmignore", "../../../outside/Chart.yaml", "charts/app/.helmignore" + outside},
		"a cycle":                    {chart, "charts/app/self", ".", "directories deep"},
		"a dangling link":            {chart, "charts/app/gone", "nowhere", "charts/app/gone: no such file"},
		"a pipe":                     {chart, "charts/app/pipe", "../../.pipe", "charts/app/pipe: "},
		"too large":                  {chart, "charts/app/large", "../../.large", "charts/app/large: with it, the HelmChart's files are larger than 10 MiB; list the files that the templates do not need in the chart's .helmignore"},
		"too many values":            {spec: "valuesFiles: [.many]", want: ".many: it has more than 100000 entries; move bulk data"},
		"too many default values":    {chart, "charts/app/values.yaml", "../../.many", "charts/app/values.yaml: it has more than 100000 entries"},
		"no chart":                   {spec: "chart: ./charts", want: "charts/Chart.yaml: no such file"},
		"no values":                  {spec: "valuesFiles: [absent.yaml]", want: "spec.valuesFiles[0]: absent.yaml: no such file"},
		"a directory for values":     {spec: "valuesFiles: [charts]", want: "spec.valuesFiles[0]: charts: "},
		"invalid values":             {spec: "valuesFiles: [.invalid]", want: ".invalid: line 2"},
		"values that SOPS encrypted": {spec: "valuesFiles: [.encrypted]", want: "use spec.valuesSecrets"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := writeChart(t, map[string]string{
				"app.yaml": helmChart(chart), "../outside/Chart.yaml": "[secret: 1\n", ".large": "", ".many": strings.Repeat("a: 1\n", 100_001),
				".invalid": "a: 1\n\tb: secret\n", ".encrypted": "a: " + manifest.CiphertextPrefix + "]\n",
			})
			testkit.Must(t, os.Truncate(dir+"/.large", manifest.MaxFileSize))
			testkit.Must(t, syscall.Mkfifo(dir+"/.pipe", 0o600))
			good := readCharts(t, dir).Documents
			testkit.WriteFile(t, dir+"/app.yaml", helmChart(test.spec))
			if test.link != "" {
				testkit.Must(t, os.Symlink(test.target, filepath.Join(dir, test.link)))
			}

			set := readCharts(t, dir, good...)
			if got := fmt.Sprint(set.Problems); !strings.Contains(got, "app.yaml:5") || !strings.Contains(got, test.want) || strings.Contains(got, "secret") {
				t.Errorf("got %s, want %q at the field, and no content", got, test.want)
			}
			if len(good) != 1 || !slices.EqualFunc(set.Documents, good, manifest.Document.Equal) {
				t.Errorf("got %s, want the last valid version", show(state{set: set}))
			}
		})
	}
}

func TestChartFileDeletesNothing(t *testing.T) {
	dir := t.TempDir()
	testkit.WriteFile(t, dir+"/shop/sub/a.yaml", configMap("a", "1"))
	testkit.WriteFile(t, dir+"/Chart.yaml", "name: top\n")
	r := start(t, dir)
	r.want("a=1@shop/sub/a.yaml")
	testkit.WriteFile(t, dir+"/shop/Chart.yaml", "name: shop\n")
	r.want("a=1@shop/sub/a.yaml* !shop/Chart.yaml")
	testkit.Must(t, os.Rename(dir+"/shop", dir+"/moved"))
	r.want("")
}

func TestChartIsWatched(t *testing.T) {
	dir := writeChart(t, map[string]string{"app.yaml": helmChart("chart: ./charts/app\n  valuesFiles: [.values/a]"), ".values/a": "a: 1\n"})
	r := start(t, dir, func(c *Config) { c.Parser = chartParser })
	await := func(what string, done func(manifest.Document) bool) {
		t.Helper()
		for limit := time.After(2 * time.Minute); len(r.last.Documents) == 0 || !done(r.last.Documents[0]); {
			select {
			case r.last = <-r.sets:
			case <-limit:
				t.Fatalf("%s was not published; problems: %v", what, r.last.Problems)
			}
		}
	}
	has := func(name, text string) func(manifest.Document) bool {
		return func(d manifest.Document) bool { return embeddedFiles(t, d)[name] == text }
	}

	await("the chart", has("Chart.yaml", "name: app\n"))
	testkit.WriteFile(t, dir+"/charts/app/templates/a.yaml", "edited")
	await("an edit", has("templates/a.yaml", "edited"))
	testkit.WriteFile(t, dir+"/charts/app/templates/sub/b.yaml", "new")
	await("a new file", has("templates/sub/b.yaml", "new"))
	testkit.Must(t, os.Remove(dir+"/charts/app/templates/a.yaml"))
	await("a removal", has("templates/a.yaml", ""))
	testkit.WriteFile(t, dir+"/.values/a", "a: 2\n")
	await("an edit of the values", func(d manifest.Document) bool { return bytes.Contains(d.Written, []byte("a: 2")) })
}

func TestChartThatIsBeingWrittenIsNotRead(t *testing.T) {
	dir := writeChart(t, map[string]string{"app.yaml": helmChart("chart: ./charts/app")})
	s := newScanner(Config{Dir: dir, Recursive: true, Parser: chartParser, Settle: time.Hour})
	r := s.scan()
	if f := r.files["app.yaml"]; !f.unfinished || len(f.documents) > 0 || r.rescanAfter == 0 {
		t.Errorf("got %+v and a scan after %v, want an unfinished file and another scan", f, r.rescanAfter)
	}
}
