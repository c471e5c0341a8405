package standalone

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func wantMode(t *testing.T, path string, want fs.FileMode) {
	t.Helper()
	info, err := os.Stat(path)
	testkit.Must(t, err)
	if got := info.Mode().Perm(); got != want {
		t.Errorf("%s has the mode %v, want %v", path, got, want)
	}
}

// rootWith returns an instance whose directories have the mode 0755, and were created in that order.
func rootWith(t *testing.T, dirs ...string) *instance.Instance {
	t.Helper()
	in := &instance.Instance{Root: t.TempDir()}
	previous := birthTime(in.Root)
	if previous.IsZero() {
		t.Skip("the filesystem has no birth times")
	}
	for _, name := range dirs {
		dir := in.Path(name)
		testkit.Until(t, "the filesystem's clock advances", func() bool {
			_ = os.Remove(dir) // the previous attempt
			testkit.Must(t, os.Mkdir(dir, 0o755))
			return birthTime(dir).After(previous)
		})
		testkit.Must(t, os.Chmod(dir, 0o755))
		previous = birthTime(dir)
	}
	return in
}

func TestManifestDirIsCreatedClosed(t *testing.T) {
	in := &instance.Instance{Root: t.TempDir()}
	testkit.Must(t, createManifestDir(in.ManifestDir(), in))
	wantMode(t, in.ManifestDir(), 0o700)
}

func TestManifestDirOfTheNodeIsClosedOnce(t *testing.T) {
	in := rootWith(t, "state", "manifests", "etcd")
	testkit.Must(t, closeManifestDir(in))
	wantMode(t, in.ManifestDir(), 0o700)

	testkit.Must(t, os.Chmod(in.ManifestDir(), 0o755))
	testkit.Must(t, closeManifestDir(in))
	wantMode(t, in.ManifestDir(), 0o755)
}

func TestManifestDirOfTheOwnerStaysOpen(t *testing.T) {
	staysAt := func(t *testing.T, in *instance.Instance, mode fs.FileMode) {
		t.Helper()
		testkit.Must(t, closeManifestDir(in))
		wantMode(t, in.ManifestDir(), mode)
	}
	t.Run("created before the node", func(t *testing.T) { staysAt(t, rootWith(t, "manifests", "state"), 0o755) })
	t.Run("replaced later", func(t *testing.T) { staysAt(t, rootWith(t, "state", "etcd", "manifests"), 0o755) })
	t.Run("a symlink", func(t *testing.T) {
		in := rootWith(t, "state", "checkout", "etcd")
		testkit.Must(t, os.Symlink(filepath.Join(in.Root, "checkout"), in.ManifestDir()))
		staysAt(t, in, 0o755)
	})
	t.Run("another mode", func(t *testing.T) {
		in := rootWith(t, "state", "manifests", "etcd")
		testkit.Must(t, os.Chmod(in.ManifestDir(), 0o775))
		staysAt(t, in, 0o775)
	})
	for name, ids := range map[string][2]int{"another user": {1000, -1}, "another group": {-1, 1000}} {
		t.Run(name, func(t *testing.T) {
			testenv.Need(t, "root")
			in := rootWith(t, "state", "manifests", "etcd")
			testkit.Must(t, os.Chown(in.ManifestDir(), ids[0], ids[1]))
			staysAt(t, in, 0o755)
		})
	}
}
