package instance

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

func TestRootDirBehindSymlink(t *testing.T) {
	dir := fspath.Real(t.TempDir())
	target, link, registry := filepath.Join(dir, "target"), filepath.Join(dir, "link"), Registry(filepath.Join(dir, "registry"))
	in := &Instance{Root: link, ID: "abc123"}
	if err := os.Mkdir(target, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(target, link); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(string(registry), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := registry.Add(in); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{link: link, target: link, dir: dir, dir + "/new": dir + "/new"} {
		if got, err := registry.Resolve(path); got != want || err != nil {
			t.Errorf("Resolve(%s) = %s, %v; want %s", path, got, err, want)
		}
	}
	if got, want := in.PodsDir(), filepath.Join(target, "kubelet", "pods"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
