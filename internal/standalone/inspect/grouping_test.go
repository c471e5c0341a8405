package inspect

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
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
		{"single files", withFiles(before, files), []string{"update shop: ", "unchanged blog: ", "add wiki: "}},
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
