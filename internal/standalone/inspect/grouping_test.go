package inspect

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestNoteApplications(t *testing.T) {
	doc := func(file, name, value string) manifest.Document {
		text := "{apiVersion: v1, kind: ConfigMap, metadata: {name: " + name + "}, data: {v: " + value + "}}"
		return manifest.New().Parse(file, []byte(text)).Documents[0]
	}
	before := manifestdir.Set{Documents: []manifest.Document{doc("shop/a.yaml", "a", "old"), doc("blog.yaml", "b", "old")}}
	held := manifestdir.Set{
		Documents: []manifest.Document{doc("shop/a.yaml", "a", "new")},
		Invalid:   []manifestdir.InvalidFile{{File: "shop/x.yaml", Outline: manifestdir.Outline{Kinds: []string{"Secret"}}}},
	}
	files := manifestdir.Set{Documents: []manifest.Document{doc("/home/copy.yaml", "a", "new"), doc("/home/wiki.yaml", "c", "new")}}

	for _, tt := range []struct {
		name  string
		after manifestdir.Set
		want  []string
	}{
		{"a directory", held, []string{"update shop: not applied until you correct shop/x.yaml", "remove blog: "}},
		{"single files", layout{active: before.Documents}.withFiles(files), []string{"update shop: ", "unchanged blog: ", "add wiki: "}},
	} {
		changes := manifestdiff.Compare(before.Documents, tt.after.Documents, nil, "node")
		noteApplications(changes, before, tt.after)
		var got []string
		for _, c := range changes {
			got = append(got, string(c.Action)+" "+c.Application+": "+c.Effect)
		}
		if diff := cmp.Diff(got, tt.want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", tt.name, diff)
		}
	}
}

func TestCheckNamesApplicationsAsTheNode(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	for _, parent := range []string{"manifests", "manifests-new"} {
		for _, name := range []string{"db", "web"} {
			testkit.WriteFile(t, parent+"/shop/"+name+".yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: "+name+"}}")
		}
	}

	t.Chdir("manifests/shop")
	for path, want := range map[string][]string{
		"..":                             {"shop"},
		".":                              {"shop"},
		"web.yaml":                       {"shop"},
		dir + "/manifests/shop":          {"shop"},
		dir + "/manifests/shop/web.yaml": {"shop"},
		dir + "/manifests-new/shop":      {"shop"},
		dir + "/manifests-new":           {"shop"},
	} {
		result, err := Check(t.Context(), CheckConfig{NodeName: "node", Paths: []string{path}, ManifestDir: dir + "/manifests"})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, app := range result.Applications {
			got = append(got, app.Name)
		}
		if diff := cmp.Diff(got, want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", path, diff)
		}
	}
}

func TestNamedFilesAreCheckedAsOnTheNode(t *testing.T) {
	configMap := func(name string) string {
		return "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: " + name + "}}\n"
	}
	in, dir := appliedInstance(t, map[string]string{"db.yaml": configMap("db"), "shop/web.yaml": configMap("web")})
	active, err := manifestdir.Saved(in.ManifestState(), manifest.New())
	testkit.Must(t, err)
	t.Chdir(in.Root)
	write(t, "try", map[string]string{"db.yaml": configMap("db"), "web.yaml": configMap("added") + configMap("web"), "wiki.yaml": configMap("wiki")})
	write(t, dir, map[string]string{"shop/new.yaml": configMap("new")})

	for _, tt := range []struct {
		paths []string
		want  map[string]string // the file on the node, by object
	}{
		{[]string{dir + "/db.yaml"}, map[string]string{"db": "db.yaml"}},
		{[]string{dir + "/shop/new.yaml"}, map[string]string{"new": "shop/new.yaml"}},
		{[]string{"try/db.yaml", "try/wiki.yaml"}, map[string]string{"db": "db.yaml", "wiki": "wiki.yaml"}},
		{[]string{"try/web.yaml"}, map[string]string{"added": "shop/web.yaml", "web": "shop/web.yaml"}},
	} {
		cfg := manifestdir.ReadConfig{Recursive: true, Parser: manifest.New(), Check: kubelet.NewCheck("edge-1")}
		p, err := readProposal(in, nodeconfig.Config{}, DiffConfig{Paths: tt.paths}, cfg, manifestdir.Set{Documents: active})
		testkit.Must(t, err)
		got := map[string]string{}
		for _, d := range p.onNode() {
			got[d.Key.Name] = d.File
			problem := p.asGiven([]manifest.Problem{d.Problem(manifest.ReasonNotApplied, "", "held", "")})[0]
			if !slices.Contains(tt.paths, problem.File) {
				t.Errorf("%s: got a problem in %s, want the given name", tt.paths, problem.File)
			}
		}
		if diff := cmp.Diff(got, tt.want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", tt.paths, diff)
		}
	}
}
