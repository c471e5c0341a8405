package kustomize

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

type diskInputs struct{}

func (diskInputs) Read(path string) ([]byte, error) { return os.ReadFile(path) }
func (diskInputs) Track(string)                     {}

func TestSplitChangesNoDocument(t *testing.T) {
	content := files{
		kustomization:        "resources: [a, b]\nnamespace: ns\ncommonAnnotations: {top: x}\n",
		"a/" + kustomization: listsA + "commonAnnotations: {own: x}\n", "a/a.yaml": configMap("a", "1\n---\n2\n\n"),
		"b/" + kustomization: "configMapGenerator: [{name: g, files: [v]}]\n", "b/v": "text\n\n",
	}
	dir := t.TempDir()
	write(t, dir, content)
	whole, err := Build(dir, diskInputs{})
	if err != nil {
		t.Fatal(err)
	}
	docs := manifest.New().ParseGenerated(kustomization, whole).Documents
	want := map[string]string{"a/" + kustomization: string(docs[0].Written), "b/" + kustomization: string(docs[1].Written)}

	got := map[string]string{}
	for _, d := range read(t, content).Documents {
		got[d.File] = string(d.Written)
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
}

func TestBrokenGatheredDirectory(t *testing.T) {
	dir, state := t.TempDir(), filepath.Join(t.TempDir(), "state.json")
	write(t, dir, files{
		kustomization:        "resources: [a, b]\n",
		"a/" + kustomization: listsA, "a/a.yaml": configMap("a", "1"),
		"b/" + kustomization: listsA, "b/a.yaml": configMap("b", "1"),
	})
	w := watch(t, dir, state, Build)
	w.want(t, "a=1 b=1")
	w.stop()

	write(t, dir, files{"a/a.yaml": "{\n", "b/a.yaml": configMap("b", "2")})
	w = watch(t, dir, state, Build)
	w.want(t, "a=1 b=2 !a/"+kustomization)
	write(t, dir, files{"a/a.yaml": configMap("a", "2")})
	w.want(t, "a=2 b=2")
}
