package kustomize

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

type files = map[string]string

func configMap(name, value string) string {
	return fmt.Sprintf("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s}\ndata: {v: %q}\n", name, value)
}

// write replaces each file atomically, with an old modification time.
func write(t *testing.T, dir string, content files) {
	t.Helper()
	for name, text := range content {
		path := filepath.Join(dir, name)
		temp, old := filepath.Join(filepath.Dir(path), ".new"), time.Now().Add(-time.Hour)
		for _, err := range []error{
			os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(temp, []byte(text), 0o644), os.Chtimes(temp, old, old), os.Rename(temp, path),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
}

var hashSuffix = regexp.MustCompile(`-\w{10}$`)

// show formats ConfigMaps as name=value, followed by problems as !file.
func show(set manifestdir.Set) string {
	var words []string
	for _, d := range set.Documents {
		words = append(words, hashSuffix.ReplaceAllString(d.Key.Name, "-HASH")+"="+d.Object.(*corev1.ConfigMap).Data["v"])
	}
	slices.Sort(words)
	for _, p := range set.Problems {
		words = append(words, "!"+p.File)
	}
	return strings.Join(words, " ")
}

func read(t *testing.T, content files) manifestdir.Set {
	t.Helper()
	dir := t.TempDir()
	write(t, dir, content)
	set, _, err := manifestdir.Read(manifestdir.ReadConfig{Dir: dir, Recursive: true, Parser: manifest.New(), Kustomize: Build})
	if err != nil {
		t.Fatal(err)
	}
	return set
}

const (
	kustomization = "kustomization.yaml"
	listsA        = "resources: [a.yaml]\n"
	overlay       = "resources: [../base]\nnamePrefix: prod-\n"
)

func TestBuild(t *testing.T) {
	a := configMap("a", "1")
	for _, tt := range []struct {
		name          string
		files         files
		want, message string
	}{
		{"only listed files", files{kustomization: listsA + "namePrefix: p-\n", "a.yaml": a, "b.yaml": "{"}, "p-a=1", ""},
		{"beside plain files", files{"app/Kustomization": listsA, "app/a.yaml": a, "b.yaml": configMap("b", "2")}, "a=1 b=2", ""},
		{"a base is not applied by itself", files{"base/" + kustomization: listsA, "base/a.yaml": a, "prod/" + kustomization: overlay}, "prod-a=1", ""},
		{"an unused component", files{"c/" + kustomization: "kind: Component\n" + listsA, "c/a.yaml": a}, "", ""},
		{"a generator's input is unchanged", files{kustomization: "configMapGenerator: [{name: g, files: [v=in.yaml]}]\n", "in.yaml": "x: 1\r\n"}, "g-HASH=x: 1\r\n", ""},
		{"a generator's input is empty", files{kustomization: "configMapGenerator: [{name: g, files: [v=in.yaml]}]\n", "in.yaml": ""}, "g-HASH=", ""},
		{"CR line endings", files{kustomization: "# c\r" + "resources: [a.yaml]\r", "a.yaml": strings.ReplaceAll("# c\n"+a+"---\n"+configMap("b", "2"), "\n", "\r")}, "a=1 b=2", ""},
		{"a URL as data", files{kustomization: listsA, "a.yaml": configMap("a", "https://example.com/builtin")}, "a=https://example.com/builtin", ""},
		{"missing resource", files{kustomization: listsA}, "!" + kustomization, "a.yaml"},
		{"empty resource", files{kustomization: listsA, "a.yaml": ""}, "!" + kustomization, "a.yaml: the file is empty"},
		{"invalid object", files{kustomization: listsA, "a.yaml": a + "dta: {}\n"}, "!" + kustomization, `did you mean "data"?`},
		{"file outside the root", files{"k/" + kustomization: "resources: [../.a.yaml]\n", ".a.yaml": a}, "!k/" + kustomization, "security"},
		{"cycle", files{"x/" + kustomization: "resources: [../y1]\n", "y1/" + kustomization: "resources: [../x]\n"}, "!x/" + kustomization + " !y1/" + kustomization, "cycle"},
		{"Helm chart", files{kustomization: "helmCharts: [{name: c}]\n"}, "!" + kustomization, "helmCharts is not supported; put the chart and its values into a HelmChart"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			set := read(t, tt.files)
			if got := show(set); got != tt.want || !strings.Contains(fmt.Sprint(set.Problems), tt.message) {
				t.Errorf("got %q with %v, want %q with %q", got, set.Problems, tt.want, tt.message)
			}
		})
	}
}

func TestChartPathsBeginAtTheResource(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, files{
		"prod/" + kustomization:    overlay,
		"base/" + kustomization:    "resources: [helm/app.yaml]\n",
		"base/helm/app.yaml":       "{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: app}, spec: {chart: ./app, valuesFiles: [values.yaml]}}\n",
		"base/helm/values.yaml":    "a: b\n",
		"base/helm/app/Chart.yaml": "name: app\n",
	})
	parser := manifest.New().WithAllKinds([]manifest.Kind{})
	set, _, err := manifestdir.Read(manifestdir.ReadConfig{Dir: dir, Recursive: true, Parser: parser, Kustomize: Build})
	testkit.Must(t, err)
	if len(set.Documents) != 1 || len(set.Ignored) > 0 {
		t.Fatalf("got %d documents, the problems %v and the ignored files %v", len(set.Documents), set.Problems, set.Ignored)
	}
	if got := string(set.Documents[0].Written); !strings.Contains(got, "chartContent") || !strings.Contains(got, "a: b") {
		t.Errorf("got %s, want the chart and its values", got)
	}
}

func TestUnlistedManifestIsReported(t *testing.T) {
	set := read(t, files{kustomization: listsA, "a.yaml": configMap("a", "1"), "b.yaml": configMap("b", "1")})
	if want := []string{"b.yaml"}; !slices.Equal(set.Ignored, want) {
		t.Errorf("ignored: got %v, want %v", set.Ignored, want)
	}
}

func TestNothingIsFetched(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("fetched %s", r.URL) }))
	defer server.Close()
	const plugin = "{apiVersion: builtin, kind: PatchTransformer, metadata: {name: p}, path: 'URL'}"
	for _, text := range []string{
		"resources: ['URL']", "bases: ['URL']", "components: ['URL']", "crds: ['URL']", "configurations: ['URL']",
		"generators: ['URL']", "transformers: ['URL']", "validators: ['URL']", "openapi: {path: 'URL'}",
		"patches: [{path: 'URL'}]", "patchesStrategicMerge: ['URL']", "patchesJson6902: [{path: 'URL', target: {name: a}}]",
		"replacements: [{path: 'URL'}]", "configMapGenerator: [{name: g, files: ['k=URL']}]", "secretGenerator: [{name: g, envs: ['URL']}]",
		"transformers: [plugin.yaml]", `transformers: ["` + plugin + `"]`, "resources: [nested]",
	} {
		t.Run(text, func(t *testing.T) {
			fill := strings.NewReplacer("URL", server.URL+"/org/repo").Replace
			set := read(t, files{kustomization: fill(text) + "\n", "plugin.yaml": fill(plugin), "nested/" + kustomization: fill("resources: ['URL']\n")})
			if !strings.Contains(fmt.Sprint(set.Problems), "remote resources are not fetched") {
				t.Errorf("got %v", set.Problems)
			}
		})
	}
	for path, want := range map[string]bool{
		"github.com/org/repo?ref=v1": true, "git@example.com:org/repo": true, "git::ssh://example.com/r": true, "file:///repo": true,
		"../base": false, "mail@home.yaml": false, "github.com.yaml": false,
	} {
		if got := checkPaths(path) != nil; got != want {
			t.Errorf("%s is remote: got %t, want %t", path, got, want)
		}
	}
}

// watcher is a running manifest directory.
type watcher struct {
	*manifestdir.Dir
	stop func()
}

func watch(t *testing.T, dir, stateFile string, build manifestdir.BuildFunc) watcher {
	t.Helper()
	d := manifestdir.New(manifestdir.Config{
		Dir: dir, Recursive: true, StateFile: stateFile, Period: time.Hour, Settle: 50 * time.Millisecond,
		Parser: manifest.New(), Kustomize: build, Log: slog.New(slog.DiscardHandler), Publish: func(context.Context, manifestdir.Set) {},
	})
	return watcher{d, testkit.Run(t, d.Run)}
}

func (w watcher) want(t *testing.T, want string) {
	t.Helper()
	testkit.Eventually(t, want, func() error {
		if s := w.State(); s.LastGood.IsZero() || show(s.Set) != want {
			return fmt.Errorf("got %q with %v", show(s.Set), s.Problems)
		}
		return nil
	})
}

func TestWatch(t *testing.T) {
	top := t.TempDir()
	dir, state := filepath.Join(top, "manifests"), filepath.Join(top, "state.json")
	write(t, top, files{"outside/" + kustomization: listsA, "outside/a.yaml": configMap("a", "1")})
	write(t, dir, files{"base/" + kustomization: "resources: [../../outside]\n", "prod/" + kustomization: overlay})
	var builds atomic.Int64
	w := watch(t, dir, state, func(dir string, in manifestdir.Inputs) ([]byte, error) { builds.Add(1); return Build(dir, in) })
	w.want(t, "prod-a=1")

	before := builds.Load()
	write(t, dir, files{"b.yaml": configMap("b", "1")})
	w.want(t, "b=1 prod-a=1")
	if n := builds.Load() - before; n != 0 {
		t.Errorf("an unrelated edit caused %d builds", n)
	}

	write(t, top, files{"outside/a.yaml": configMap("a", "2")})
	w.want(t, "b=1 prod-a=2")

	// A broken overlay retains its objects and does not expose its base, even after a restart.
	write(t, dir, files{"prod/" + kustomization: "resources: [\n"})
	w.want(t, "b=1 prod-a=2 !prod/"+kustomization)
	w.stop()
	w = watch(t, dir, state, Build)
	w.want(t, "b=1 prod-a=2 !prod/"+kustomization)

	write(t, dir, files{"prod/" + kustomization: strings.Replace(overlay, "prod-", "new-", 1)})
	w.want(t, "b=1 new-a=2")
	if err := os.Remove(filepath.Join(dir, "prod", kustomization)); err != nil {
		t.Fatal(err)
	}
	w.want(t, "a=2 b=1")
}
