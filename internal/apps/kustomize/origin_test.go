package kustomize

import (
	"slices"
	"strings"
	"testing"
)

func TestPlaceOfAnError(t *testing.T) {
	const pod = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers:\n  - name: web\n    image: web\n"
	const typo = pod + "    comand: [a]\n"
	const patched = listsA + "patches: [{path: p.yaml}]\n"
	sidecar := strings.Replace(pod, "- name: web", "- name: sidecar", 1)

	for name, tt := range map[string]struct {
		files files
		want  string
	}{
		"a resource":           {files{kustomization: listsA, "a.yaml": typo}, "a.yaml:8"},
		"a second document":    {files{kustomization: listsA, "a.yaml": configMap("web", "1") + "---\n" + typo}, "a.yaml:13"},
		"a missing field":      {files{kustomization: listsA, "a.yaml": pod + "  - name: other\n"}, "a.yaml:8"},
		"a wrong version":      {files{kustomization: listsA, "a.yaml": strings.Replace(pod, "v1", "v2", 1)}, "a.yaml:1"},
		"a renamed base":       {files{"prod/" + kustomization: overlay, "base/" + kustomization: listsA, "base/a.yaml": typo}, "base/a.yaml:8"},
		"a patch":              {files{kustomization: patched, "a.yaml": pod, "p.yaml": typo}, "p.yaml:8"},
		"a reordered list":     {files{kustomization: patched, "a.yaml": typo, "p.yaml": sidecar}, "a.yaml:8"},
		"a check of the image": {files{kustomization: listsA, "a.yaml": pod}, "a.yaml:7"},
		"a replaced image":     {files{kustomization: listsA + "images: [{name: web, newTag: b}]\n", "a.yaml": pod}, kustomization + ":1"},
		"equal names": {files{
			kustomization:        "resources: [a, b]\n",
			"a/" + kustomization: listsA + "namespace: a\n", "a/a.yaml": typo,
			"b/" + kustomization: listsA + "namespace: b\n", "b/a.yaml": typo,
		}, "a/a.yaml:8 b/a.yaml:8"},
	} {
		t.Run(name, func(t *testing.T) {
			set := read(t, tt.files)
			var places []string
			for _, p := range set.Problems {
				places = append(places, p.Place())
			}
			for _, d := range set.Documents {
				if d.Key.Kind == "Pod" {
					places = append(places, d.Problem("", "spec.containers[0].image", "", "").Place())
				}
			}
			if got := strings.Join(places, " "); got != tt.want {
				t.Errorf("got %q with %v, want %q", got, set.Problems, tt.want)
			}
		})
	}
}

func TestUnlistedKustomizationIsReported(t *testing.T) {
	content := files{
		"top/" + kustomization:   "resources: [listed]\n",
		"other/" + kustomization: "resources: [../top/shared]\n",
		".holdfastignore":        "excluded\n",
		"top/plain/a.yaml":       configMap("plain", "1"),
	}
	for _, dir := range []string{"listed", "listed/nested", "apps/forgotten", "shared", "excluded", ".hidden"} {
		content["top/"+dir+"/"+kustomization] = listsA
		content["top/"+dir+"/a.yaml"] = configMap(strings.ReplaceAll(dir, "/", "-"), "1")
	}

	set := read(t, content)
	if got, want := show(set), "listed=1 shared=1"; got != want {
		t.Errorf("got the objects %q, want %q", got, want)
	}
	want := []string{"top/apps/forgotten/" + kustomization, "top/listed/nested/" + kustomization, "top/plain/a.yaml"}
	if !slices.Equal(set.Ignored, want) {
		t.Errorf("ignored: got %v, want %v", set.Ignored, want)
	}
}
