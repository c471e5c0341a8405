package kustomize

import (
	"maps"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestFilesAsSaved(t *testing.T) {
	clean := files{
		kustomization: listsA + "patches:\n- path: patch.yaml\nconfigMapGenerator:\n- name: b\n  envs: [b.env]\n",
		"a.yaml":      configMap("a", "0"),
		"patch.yaml":  configMap("a", "1"),
		"b.env":       "u=1\nv=2\nw=3\n",
	}
	for name := range clean {
		for form, text := range testkit.Saved(clean[name]) {
			content := maps.Clone(clean)
			content[name] = text
			if set := read(t, content); show(set) != "a=1 b-HASH=2" {
				t.Errorf("%s, %s: got %s, %v", name, form, show(set), set.Problems)
			}
		}
	}
}
