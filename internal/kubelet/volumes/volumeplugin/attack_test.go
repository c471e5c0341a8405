package volumeplugin

import (
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/fsgroup"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// In these tests, a simulated pod swaps directories for symlinks that point out of its volume, as
// fast as it can, while an operation runs. Nothing outside the volume may change, whatever the
// interleaving.

// rounds is the number of races per test.
const rounds = 200

// victim is a directory outside every volume.
type victim struct {
	dir    string
	before string
}

func newVictim(t *testing.T) victim {
	t.Helper()
	v := victim{dir: filepath.Join(t.TempDir(), "victim")}
	testkit.Must(t, os.MkdirAll(filepath.Join(v.dir, "sub/deep"), 0o700))
	for _, name := range []string{"f", "sub/f", "sub/deep/f"} {
		write(t, filepath.Join(v.dir, name), "the victim's")
	}
	v.before = v.snapshot(t)
	return v
}

// snapshot describes the names, owners, permissions and content in the directory.
func (v victim) snapshot(t *testing.T) string {
	t.Helper()
	text := ""
	testkit.Must(t, filepath.WalkDir(v.dir, func(path string, entry os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		var stat unix.Stat_t
		if err := unix.Lstat(path, &stat); err != nil {
			return err
		}
		text += path + " " + entry.Type().String() + " " + os.FileMode(stat.Mode).String()
		if stat.Uid != 0 || stat.Gid != 0 {
			text += " given away"
		}
		if entry.Type().IsRegular() {
			text += " " + content(t, path)
		}
		text += "\n"
		return nil
	}))
	return text
}

func (v victim) isUntouched(t *testing.T) {
	t.Helper()
	if now := v.snapshot(t); now != v.before {
		t.Fatalf("outside of the volume there is now:\n%swas:\n%s", now, v.before)
	}
}

// plant creates in a volume the directory "a", which resembles the victim, and the symlink "l" to
// the victim.
func (v victim) plant(t *testing.T, volume string) {
	t.Helper()
	testkit.Must(t, os.MkdirAll(filepath.Join(volume, "a/sub/deep"), 0o777))
	for _, name := range []string{"f", "sub/f", "sub/deep/f"} {
		write(t, filepath.Join(volume, "a", name), "the pod's")
	}
	testkit.Must(t, os.Symlink(v.dir, filepath.Join(volume, "l")))
}

// attack swaps "a" and "l" in volume until the returned function is called, which reports the
// number of swaps.
func attack(t *testing.T, volume string) (stop func() int) {
	t.Helper()
	dir, err := unix.Open(volume, unix.O_PATH|unix.O_DIRECTORY, 0)
	testkit.Must(t, err)
	var (
		work  sync.WaitGroup
		ended atomic.Bool
		count int
	)
	begun := make(chan struct{})
	work.Go(func() {
		for !ended.Load() {
			if unix.Renameat2(dir, "a", dir, "l", unix.RENAME_EXCHANGE) == nil {
				count++
			}
			if count == 1 {
				close(begun)
				count++
			}
		}
	})
	<-begun
	stop = sync.OnceValue(func() int {
		ended.Store(true)
		work.Wait()
		closeFD(dir)
		return count
	})
	t.Cleanup(func() { stop() })
	return stop
}

// persist retries an operation that the swaps may make fail temporarily.
func persist(t *testing.T, do func() error) {
	t.Helper()
	var err error
	for range 1000 {
		if err = do(); err == nil {
			return
		}
	}
	t.Fatal(err)
}

// A subPath resolves inside the volume or not at all.
func TestAttackSubPath(t *testing.T) {
	h, out := newHost(t), newVictim(t)
	v := volume(podvolumes.EmptyDir)
	path := setUp(t, h, v)
	out.plant(t, path)
	stop := attack(t, path)
	bound := 0
	for i := range rounds {
		s := SubPath{PodUID: uid, Volume: "data", VolumeDir: "data", VolumePath: path, Path: []string{"a", "a/f", "a/sub/deep", "l/sub/f"}[i%4], Container: "app"}
		target, err := h.BindSubPath(t.Context(), s)
		if err == nil {
			bound++
			file := target
			if info, err := os.Stat(target); err == nil && info.IsDir() {
				file = filepath.Join(target, "f")
			}
			if got := content(t, file); got != "the pod's" {
				t.Fatalf("%s: the container sees %q", s.Path, got)
			}
		}
		testkit.Must(t, h.CleanSubPaths(t.Context(), uid))
	}
	t.Logf("bound in %d of %d tries, exchanged %d times", bound, rounds, stop())
	out.isUntouched(t)
	testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
}

// A missing subPath is created inside the volume or not at all.
func TestAttackSubPathMade(t *testing.T) {
	h, out := newHost(t), newVictim(t)
	v := volume(podvolumes.EmptyDir)
	path := setUp(t, h, v)
	out.plant(t, path)
	stop := attack(t, path)
	for i := range rounds {
		s := SubPath{PodUID: uid, Volume: "data", VolumeDir: "data", VolumePath: path, Path: filepath.Join("a/sub/new", string(rune('a'+i%26)), "er"), Container: "app"}
		if _, err := h.BindSubPath(t.Context(), s); err == nil {
			testkit.Must(t, h.CleanSubPaths(t.Context(), uid))
		}
		for _, name := range []string{"a", "l"} { // whichever is currently the directory
			testkit.Must(t, removeTree(t.Context(), filepath.Join(path, name, "sub/new")))
		}
		out.isUntouched(t)
	}
	t.Logf("exchanged %d times", stop())
	testkit.Must(t, h.CleanSubPaths(t.Context(), uid))
	testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
}

// TearDown removes only the volume's own files, and does not follow symlinks.
func TestAttackTearDown(t *testing.T) {
	h, out := newHost(t), newVictim(t)
	v := volume(podvolumes.EmptyDir)
	for range rounds / 2 {
		path := setUp(t, h, v)
		out.plant(t, path)
		stop := attack(t, path)
		persist(t, func() error { return h.TearDown(t.Context(), uid, v.ID) })
		stop()
		out.isUntouched(t)
		if exists(path) {
			t.Fatal("the volume is left")
		}
	}
}

// The same holds for RemovePod, with all of the pod's volumes.
func TestAttackRemovePod(t *testing.T) {
	h, out := newHost(t), newVictim(t)
	v := volume(podvolumes.EmptyDir)
	for range rounds / 2 {
		path := setUp(t, h, v)
		deep := filepath.Join(path, "x/y/z")
		testkit.Must(t, os.MkdirAll(deep, 0o777))
		out.plant(t, deep)
		stop := attack(t, deep)
		persist(t, func() error { return h.RemovePod(t.Context(), uid) })
		stop()
		out.isUntouched(t)
		if exists(h.layout.Pod(uid)) {
			t.Fatal("the pod's directory is left")
		}
	}
}

// fsGroup is applied only inside the volume.
func TestAttackOwnership(t *testing.T) {
	h, out := newHost(t), newVictim(t)
	path := setUp(t, h, volume(podvolumes.EmptyDir))
	out.plant(t, path)
	stop := attack(t, path)
	for i := range int64(rounds) {
		if _, err := fsgroup.Set(t.Context(), path, 1000+i, nil); err != nil {
			t.Fatal(err)
		}
		out.isUntouched(t)
	}
	t.Logf("exchanged %d times", stop())
	if _, err := fsgroup.Set(t.Context(), path, 4711, nil); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"a/f", "l/f"} { // one of them is in the directory
		if file := filepath.Join(path, name); content(t, file) == "the pod's" && !fsgroup.Owns(file, 4711) {
			t.Errorf("%s is not given to the group", name)
		}
	}
	out.isUntouched(t)
}

// Mount points for nested volumes are created inside the volume.
func TestAttackNested(t *testing.T) {
	h, out := newHost(t), newVictim(t)
	v := volume(podvolumes.ConfigMap)
	v.PodUID, v.Files = uid, files("1")
	path := setUp(t, h, v)
	out.plant(t, path)
	stop := attack(t, path)
	for i := range rounds {
		v.Nested = []string{filepath.Join("a", strconv.Itoa(i)), filepath.Join("l/sub", strconv.Itoa(i))}
		_, _ = h.SetUp(t.Context(), &v) // fails whenever it hits the symlink
		out.isUntouched(t)
	}
	t.Logf("exchanged %d times", stop())
	testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
	out.isUntouched(t)
}
