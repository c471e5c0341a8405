package grouping

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
)

type files = map[string]string

const k = "kustomization.yaml"

func object(version, kind, name, rest string) string {
	return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {name: %s}, %s}\n", version, kind, name, rest)
}

func podSpec(secrets []string) string {
	var from []string
	for _, name := range secrets {
		from = append(from, "{secretRef: {name: "+name+"}}")
	}
	return "containers: [{name: c, image: i, envFrom: [" + strings.Join(from, ",") + "]}]"
}

func deployment(name string, secrets ...string) string {
	const spec = "spec: {selector: {matchLabels: {app: %s}}, template: {metadata: {labels: {app: %[1]s}}, spec: {%s}}}"
	return object("apps/v1", "Deployment", name, fmt.Sprintf(spec, name, podSpec(secrets)))
}

func job(name string, secrets ...string) string {
	return object("batch/v1", "Job", name, "spec: {template: {spec: {restartPolicy: Never, "+podSpec(secrets)+"}}}")
}

func service(name, app string) string {
	return object("v1", "Service", name, "spec: {ports: [{port: 80}], selector: {app: "+app+"}}")
}

func ingress(name, service string) string {
	return object("networking.k8s.io/v1", "Ingress", name, "spec: {defaultBackend: {service: {name: "+service+", port: {number: 80}}}}")
}

func secret(name string) string { return object("v1", "Secret", name, "") }
func pod(name string) string    { return object("v1", "Pod", name, "spec: {"+podSpec(nil)+"}") }
func config(name string) string { return object("helm.cattle.io/v1", configKind, name, "spec: {}") }

func chart(name string) string {
	return object("helm.cattle.io/v1", chartKind, name, "spec: {chart: c, valuesSecrets: [{name: "+name+"-values}]}")
}

func in(app, doc string) string {
	return strings.Replace(doc, "metadata: {", "metadata: {annotations: {"+Annotation+": "+app+"}, ", 1)
}

func cut(doc string) string { return strings.TrimSuffix(doc, "}\n") + "\n" }

// read reads files as the successor of a set.
func read(t *testing.T, content files, before manifestdir.Set) manifestdir.Set {
	t.Helper()
	dir := t.TempDir()
	for name, text := range content {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	set, _, err := manifestdir.Read(manifestdir.ReadConfig{
		Root: dir, Paths: []string{"."}, Recursive: true, Parser: apikinds.NewParser(), Kustomize: kustomize.Build, Check: CheckAnnotation,
		Active: before.Documents, Invalid: before.Invalid, Bases: before.Bases,
	})
	if err != nil {
		t.Fatal(err)
	}
	return set
}

// show formats each application as NAME(OBJECT... !INVALID...), followed by ~ if it is settling.
func show(set manifestdir.Set) string {
	var apps []string
	for _, app := range Group(set) {
		var words []string
		for _, d := range app.Documents {
			words = append(words, d.Key.Name)
		}
		slices.Sort(words)
		for _, file := range app.Invalid {
			words = append(words, "!"+strings.TrimSuffix(file, k))
		}
		text := app.Name + "(" + strings.Join(words, " ") + ")"
		if app.Settling {
			text += "~"
		}
		apps = append(apps, text)
	}
	return strings.Join(apps, " ")
}

const all = "resources: [all.yaml]\n"

func TestGroup(t *testing.T) {
	a, b := deployment("a", "s"), deployment("b")
	for _, tt := range []struct {
		name  string
		files files
		want  string
	}{
		{"one file", files{"My Shop.yaml": a + b + pod("p")}, "my-shop(a b)"},
		{"directories", files{"apps/shop/a.yaml": a, "apps/shop/j.yaml": job("j"), "apps/blog/k8s/b.yaml": b}, "blog(b) shop(a j)"},
		{"equal names", files{"shop/db/a.yaml": a, "blog/db/b.yaml": b, "db.yaml": deployment("c"), "db.yml": deployment("d")}, "blog-db(b) db(c) db-2(d) shop-db(a)"},
		{"flat files", files{"a-deployment.yaml": a, "b.yaml": b, "v.yaml": service("v", "a"), "i.yaml": ingress("i", "v"), "s.yaml": secret("s")}, "a(a i s v) b(b)"},
		{"a shared file", files{"a.yaml": a, "b.yaml": deployment("b", "s"), "s.yaml": secret("s")}, "a(a) b(b) s(s)"},
		{"a migration", files{"a.yaml": a, "s.yaml": secret("s"), "j.yaml": job("j", "s"), "o.yaml": strings.Replace(job("o"), "image: ", "image: other", 1)}, "a(a j s) o(o)"},
		{"a migration with the same image", files{"a.yaml": a, "j.yaml": job("j")}, "a(a j)"},
		{"a Job with its own Secret", files{"j.yaml": job("j", "s"), "s.yaml": secret("s")}, "j(j s)"},
		{"a directory without a workload", files{"shop/a.yaml": a, "shop/secrets/s.yaml": secret("s")}, "shop(a s)"},
		{"one chart", files{"d/c.yaml": chart("c"), "d/s.yaml": secret("s") + ingress("i", "x")}, "c(c i s)"},
		{"a chart and a workload", files{"shop/c.yaml": chart("c"), "shop/a.yaml": a}, "shop(a c)"},
		{"several charts", files{"x/all.yaml": chart("c") + chart("d") + secret("d-values") + ingress("i", "c-server") + secret("s")}, "c(c i) d(d d-values) x(s)"},
		{"a config elsewhere", files{"c.yaml": chart("c"), "shop/a.yaml": a + config("c")}, "c(c c) shop(a)"},
		{"the annotation joins", files{"a.yaml": a, "b.yaml": in("a", b) + secret("t")}, "a(a b t)"},
		{"the annotation divides", files{"x/all.yaml": in("one", a) + b + secret("s") + secret("t")}, "one(a s) x(b t)"},
		{"an invalid annotation", files{"x.yaml": in("A_", a) + b}, "x(b !x.yaml)"},
		{"a kustomization", files{k: all, "all.yaml": a + b}, "main(a b)"},
		{"gathered", files{k: "resources: [apps]\nnamePrefix: p-", "apps/" + k: "resources: [a, b]", "apps/a/" + k: all, "apps/a/all.yaml": a, "apps/b/" + k: all, "apps/b/all.yaml": b}, "a(p-a) b(p-b)"},
		{"gathered from outside", files{"node/" + k: "resources: [../a, ../b]", "a/" + k: all, "a/all.yaml": a, "b/" + k: all, "b/all.yaml": b}, "a(a) b(b)"},
		{"an overlay", files{"x/overlays/prod/" + k: "resources: [../../base, b.yaml]", "x/overlays/prod/b.yaml": b, "x/base/" + k: all, "x/base/all.yaml": a}, "x-prod(a b)"},
		{"an overlay above its base", files{"x/" + k: "resources: [base, b.yaml]", "x/b.yaml": b, "x/base/" + k: all, "x/base/all.yaml": a}, "x(a b)"},
		{"a directory that is also a base", files{k: "resources: [a, test]", "test/" + k: "resources: [../a]\nnamePrefix: t-", "a/" + k: all, "a/all.yaml": a}, "a(a) test(t-a)"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			set := read(t, tt.files, manifestdir.Set{})
			if got := show(set); got != tt.want {
				t.Errorf("got %s, want %s; problems: %v", got, tt.want, set.Problems)
			}
		})
	}
}

func TestInvalidFiles(t *testing.T) {
	const removed = "removed"
	a, b, s := deployment("a"), deployment("b"), secret("s")
	plain := files{"a/all.yaml": a + s, "b.yaml": b}
	gathered := files{k: "resources: [a, b]", "a/" + k: all, "a/all.yaml": a + s, "b/" + k: all, "b/all.yaml": b}
	outside := files{"node/" + k: "resources: [../a, ../b]", "a/" + k: all, "a/all.yaml": a, "b/" + k: all, "b/all.yaml": b}
	overlay := files{"prod/" + k: "resources: [../base]\nnamePrefix: p-", "base/" + k: all, "base/all.yaml": a}
	referring := files{k: "resources: [a, b]\nnamePrefix: p-", "a/" + k: all, "a/all.yaml": a + s, "b/" + k: all, "b/all.yaml": deployment("b", "s")}
	for _, tt := range []struct {
		name         string
		before, edit files
		want         string
	}{
		{"others go ahead", plain, files{"a/all.yaml": "{", "b.yaml": removed}, "a(a s !a/all.yaml)"},
		{"a new file", plain, files{"a/t.yaml": cut(secret("t")), "b.yaml": removed}, "a(a s !a/t.yaml)"},
		{"a new flat file", plain, files{"v.yaml": cut(service("b", "b"))}, "a(a s) b(b !v.yaml)"},
		{"a mistyped kind", plain, files{"a/t.yaml": object("v1", "Secrte", "t", "")}, "a(a s !a/t.yaml) b(b)"},
		{"no manifests", plain, files{"a/values.yaml": "kind: DaemonSet\nimage: i", "a/renovate.json": "{,}", "a/empty.yaml": ""}, "a(a s) b(b)"},
		{"overwritten by no manifest", plain, files{"b.yaml": "image: i"}, "a(a s) b(b !b.yaml)"},
		{"a static pod and a copy", plain, files{"a/p.yaml": cut(pod("p")), "a/copy.yaml": s}, "a(a s) b(b)"},
		{"renamed and cut", plain, files{"a/all.yaml": removed, "x.yaml": cut(a)}, "a(a s !x.yaml) b(b)"},
		{"renamed and emptied", plain, files{"b.yaml": removed, "x.yaml": ""}, "a(a s) b(b !x.yaml)"},
		{"a document moves and breaks", plain, files{"a/all.yaml": a, "b.yaml": b + cut(s)}, "a(a s !b.yaml) b(b !b.yaml)"},
		{"an old empty file", files{"x.yaml": "", "b.yaml": b}, files{"b.yaml": removed}, ""},
		{"a chart's config", files{"x/x.yaml": cut(config("c"))}, files{"c.yaml": chart("c") + chart("d")}, "c(c !x/x.yaml) d(d)"},
		{"a gathered directory", gathered, files{"a/all.yaml": "{", "b/all.yaml": deployment("c")}, "a(a s !a/) b(c)"},
		{"a gathered object", gathered, files{"a/all.yaml": a + object("v1", "Secret", "s", "x: 1")}, "a(a s !a/) b(b)"},
		{"a gathered directory is removed", gathered, files{"a/all.yaml": "{", k: "resources: [a]"}, "a(a s !a/)"},
		{"a gathered directory is renamed", gathered, files{k: "resources: [x, b]", "x/" + k: "{"}, "a(a s !x/) b(b)"},
		{"a directory lists its parent", gathered, files{"a/" + k: "resources: [..]"}, "a(a s !a/) b(b)"},
		{"the gathering kustomization", gathered, files{k: "{"}, "a(a s !) b(b !)"},
		{"one that gathers from outside", outside, files{"node/" + k: ""}, "a(a !node/) b(b !node/)"},
		{"split and broken at once", files{k: all, "all.yaml": a}, files{k: "resources: [a]", "a/" + k: "{"}, "main(a !a/)"},
		{"an overlay", overlay, files{"prod/" + k: "resources: [../typo]"}, "prod(p-a !prod/)"},
		{"a new overlay", files{}, files{"prod/" + k: "resources: [../base", "base/" + k: all, "base/all.yaml": a}, ""},
		{"a reference into a broken directory", referring, files{"a/all.yaml": "{"}, "a(p-a p-s !a/) b(p-b !a/)"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			set := read(t, tt.before, manifestdir.Set{})
			after := maps.Clone(tt.before)
			maps.Copy(after, tt.edit)
			maps.DeleteFunc(after, func(_, text string) bool { return text == removed })
			for i := range 2 {
				set = read(t, after, set)
				if got := show(set); got != tt.want {
					t.Fatalf("read %d: got %s, want %s; problems: %v", i, got, tt.want, set.Problems)
				}
			}
		})
	}
}

func TestRootsAndSettling(t *testing.T) {
	set := read(t, files{"top/a.yaml": deployment("a"), "top/b.yaml": deployment("b"), "top/c/c.yaml": deployment("c")}, manifestdir.Set{})
	set.Roots = []string{"top"}
	set.Settling = []string{"top/a.yaml", "top/c/new.yaml"}
	if got, want := show(set), "a(a)~ b(b) c(c)~"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestNameWarnings(t *testing.T) {
	for _, tt := range []struct{ file, text, want string }{
		{"Büro/a.yaml", service("web", "web") + deployment("web"), `Deployment default/web: metadata: the application in "Büro" is named "b-ro"`},
		{"Bu\u0308ro/a.yaml", deployment("web"), `is named "bu-ro"`},
		{"文档.yaml", deployment("web"), `is named "main"`},
		{"Büro/a.yaml", service("web", "web") + in("office", deployment("web")), "[]"},
		{"Büro/wiki/a.yaml", deployment("web"), "[]"},
		{"Büro/a.yaml", chart("wiki"), "[]"},
		{"My Shop/größe.yaml", deployment("web"), "[]"},
	} {
		apps := Group(read(t, files{tt.file: tt.text}, manifestdir.Set{}))
		if got := fmt.Sprint(NameWarnings(apps)); !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %s, want %s", tt.file, got, tt.want)
		}
	}
}
