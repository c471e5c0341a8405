package manifestdir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestIgnorePatterns(t *testing.T) {
	for _, tt := range []struct {
		patterns, name string // a directory's name ends in a slash
		want           bool
	}{
		{"*.json", "a/b.json", true},
		{"/b.json", "a/b.json", false},
		{"a/*.json", "a/b.json", true},
		{"a/*.json", "x/a/b.json", false},
		{"docs/", "a/docs/", true},
		{"docs/", "docs", false},
		{"a/**/c", "a/c", true},
		{"a/**/c", "a/x/y/c", true},
		{"a/**", "a/", false},
		{"overlays/*\r\n!overlays/prod\r\n", "overlays/prod/", false},
		{"overlays/*\r\n!overlays/prod\r\n", "overlays/test/", true},
		{"[!a]", "b", true},
		{"#a", "#a", false},
	} {
		patterns, err := parseIgnoreFile("top", []byte(tt.patterns))
		testkit.Must(t, err)
		name, isDir := strings.CutSuffix(tt.name, "/")
		if got := excludes(patterns, "top/"+name, isDir); got != tt.want {
			t.Errorf("%q excludes %s: got %t, want %t", tt.patterns, tt.name, got, tt.want)
		}
	}
}

func TestIgnoreFileAsSaved(t *testing.T) {
	for form, text := range testkit.Pasted("*.json\n!b.json\n") {
		patterns, err := parseIgnoreFile("top", []byte(text))
		switch {
		case err != nil:
			t.Errorf("%s: %v", form, err)
		case !excludes(patterns, "top/a.json", false):
			t.Errorf("%s: %v do not exclude a.json", form, patterns)
		case excludes(patterns, "top/b.json", false):
			t.Errorf("%s: %v exclude b.json", form, patterns)
		}
	}
}

func TestIgnoreFileIsLimited(t *testing.T) {
	largest := []byte(strings.Repeat("a\n", maxIgnoreSize/2))
	if _, err := parseIgnoreFile("top", largest); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	if _, err := parseIgnoreFile("top", append(largest, 'a')); err == nil {
		t.Error("a larger file is accepted")
	}
}

func TestIgnoreFile(t *testing.T) {
	dir := t.TempDir()
	testkit.WriteFile(t, filepath.Join(dir, "a", "x.yaml"), configMap("x", "1"))
	testkit.WriteFile(t, filepath.Join(dir, "a", "draft.yaml"), configMap("draft", "1"))
	testkit.WriteFile(t, filepath.Join(dir, "a", IgnoreFile), "draft.*\n")
	testkit.WriteFile(t, filepath.Join(dir, "b", "draft.yaml"), configMap("z", "1"))
	r := start(t, dir)
	r.want("x=1@a/x.yaml z=1@b/draft.yaml")

	testkit.WriteFile(t, filepath.Join(dir, ".new"), "draft[\n")
	testkit.Must(t, os.Rename(filepath.Join(dir, ".new"), filepath.Join(dir, "a", IgnoreFile)))
	r.want("x=1@a/x.yaml* z=1@b/draft.yaml !a")
	testkit.WriteFile(t, filepath.Join(dir, IgnoreFile), "/a\n")
	r.want("z=1@b/draft.yaml")
}

func TestDeepDirectoryIsReported(t *testing.T) {
	dir := t.TempDir()
	deepest := strings.Repeat("d/", maxDepth)
	testkit.WriteFile(t, filepath.Join(dir, deepest, "a.yaml"), configMap("x", "1"))
	testkit.WriteFile(t, filepath.Join(dir, deepest, "d", "a.yaml"), configMap("z", "1"))
	start(t, dir).want("x=1@" + deepest + "a.yaml !" + deepest + "d")
}

func TestRenamedInvalidFileAfterRestart(t *testing.T) {
	dir, stateFile := t.TempDir(), filepath.Join(t.TempDir(), "state.json")
	withState := func(c *Config) { c.StateFile = stateFile }
	testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("x", "1")+"---\n"+configMap("z", "1"))
	r := start(t, dir, withState)
	r.want("x=1@a.yaml z=1@a.yaml")
	r.stop()

	testkit.Must(t, os.Remove(filepath.Join(dir, "a.yaml")))
	testkit.WriteFile(t, filepath.Join(dir, "b.yaml"), configMap("x", "1")+"---\n{\n")
	for range 2 {
		r = start(t, dir, withState)
		r.want("x=1@b.yaml z=1@a.yaml* !b.yaml")
		r.stop()
	}
}

func FuzzUnparsedText(f *testing.F) {
	f.Add([]byte("a/**/[!b]*\n!c/\n"), "a/c")
	f.Add([]byte("services: {a: &x {kind: Pod, name: *x}}"), "")
	f.Fuzz(func(_ *testing.T, data []byte, name string) {
		patterns, _ := parseIgnoreFile("", data)
		excludes(patterns, name, true)
		outlineOf([]manifest.Problem{{}}, data)
	})
}
