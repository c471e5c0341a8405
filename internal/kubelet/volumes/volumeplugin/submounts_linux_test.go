package volumeplugin

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// share makes a directory a shared bind mount. If its parent is shared too, as under systemd and the test runner, the
// kernel copies each mount in the directory to the mount that it covers.
func share(t *testing.T, dir string) {
	t.Helper()
	testkit.Must(t, unix.Mount(dir, dir, "", unix.MS_BIND, ""))
	t.Cleanup(func() { testkit.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	testkit.Must(t, unix.Mount("", dir, "", unix.MS_SHARED, ""))
}

// mountIn creates a directory and mounts a tmpfs with one file on it.
func mountIn(t *testing.T, dir string) {
	t.Helper()
	testkit.Must(t, os.MkdirAll(dir, 0o755))
	testkit.Must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=64k"))
	write(t, filepath.Join(dir, "keep"), "data")
}

// Mounts that a pod left in a volume of any kind are detached with their content intact. Mounts in
// the source directories of those mounts, or of the volume, are unaffected.
func TestTearDownLeft(t *testing.T) {
	disk := func(t *testing.T) (*Host, podvolumes.Volume) {
		h, device := newDiskHost(t, 320<<20)
		return h, onDisk("pv-1", device)
	}
	plain := func(v podvolumes.Volume) func(t *testing.T) (*Host, podvolumes.Volume) {
		return func(t *testing.T) (*Host, podvolumes.Volume) { return newHost(t), v }
	}
	for name, made := range map[string]func(t *testing.T) (*Host, podvolumes.Volume){
		"emptyDir":           plain(volume(podvolumes.EmptyDir)),
		"emptyDir in memory": plain(memory(0)),
		"local disk":         disk,
	} {
		t.Run(name, func(t *testing.T) {
			h, v := made(t)
			share(t, string(h.layout))
			path := setUp(t, h, v)
			part, err := h.BindSubPath(t.Context(), SubPath{PodUID: uid, Volume: "data", VolumeDir: "data", VolumePath: path, Path: "sub", Container: "app"})
			testkit.Must(t, err)

			// A host directory with a submount.
			outside := t.TempDir()
			share(t, outside)
			mountIn(t, filepath.Join(outside, "in"))

			testkit.Must(t, os.MkdirAll(filepath.Join(path, "a/b"), 0o755))
			testkit.Must(t, unix.Mount(outside, filepath.Join(path, "a/b"), "", unix.MS_BIND|unix.MS_REC, ""))
			for range 3 { // as on every container start
				mountIn(t, filepath.Join(path, "a/c"))
			}
			mountIn(t, filepath.Join(path, `a space and a \040`))
			mountIn(t, filepath.Join(part, "d"))
			busy, err := os.Open(filepath.Join(part, "d/keep"))
			testkit.Must(t, err)
			defer busy.Close()
			if left := mountsBelow(t, path); len(left) < 6 {
				t.Fatalf("mounted: %v", left)
			}

			testkit.Must(t, h.CleanSubPaths(t.Context(), uid))
			testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
			testkit.Must(t, h.RemovePod(t.Context(), uid))
			if left := mountsBelow(t, string(h.layout)); len(left) > 0 {
				t.Errorf("left: %v", left)
			}
			if got := content(t, filepath.Join(outside, "in/keep")); got != "data" {
				t.Errorf("what is mounted on the host's own directory holds %q", got)
			}
			data := make([]byte, 4)
			if _, err := busy.Read(data); err != nil || string(data) != "data" {
				t.Errorf("a program that has a file open reads %q, %v", data, err)
			}
		})
	}
}

// When one pod of a local directory volume terminates, the directory's submounts remain for the
// host and for other pods.
func TestTearDownLeftOfLocal(t *testing.T) {
	h := newHost(t)
	share(t, string(h.layout))
	source := t.TempDir()
	share(t, source)
	v := podvolumes.Volume{ID: podvolumes.ID{Kind: podvolumes.Local, Dir: "pv-1"}, Name: "data", HostPath: source}
	path := setUp(t, h, v)
	second, err := setUpFor(t, h, other, v)
	testkit.Must(t, err)
	mountIn(t, filepath.Join(path, "in"))
	want := []string{filepath.Join(second, "in"), filepath.Join(source, "in")}
	testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
	for _, dir := range want {
		if got := content(t, filepath.Join(dir, "keep")); got != "data" {
			t.Errorf("%s holds %q", dir, got)
		}
	}
	testkit.Must(t, h.TearDown(t.Context(), other, v.ID))
	if points := slices.Compact(mountsBelow(t, source)); len(points) != 1 {
		t.Errorf("on the host's directory there is mounted: %v", points)
	}
	if left := mountsBelow(t, string(h.layout)); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

// A pod that shares the volume cannot redirect the unmount outside it.
func TestAttackLeft(t *testing.T) {
	h, out := newHost(t), newVictim(t)
	mountIn(t, filepath.Join(out.dir, "sub"))
	t.Cleanup(func() { testkit.Must(t, unix.Unmount(filepath.Join(out.dir, "sub"), unix.MNT_DETACH)) })
	path := setUp(t, h, volume(podvolumes.EmptyDir))
	out.plant(t, path)
	for range rounds {
		for _, name := range []string{"a", "l"} { // whichever is currently the directory
			if info, err := os.Lstat(filepath.Join(path, name)); err == nil && info.IsDir() {
				mountIn(t, filepath.Join(path, name, "sub"))
			}
		}
		stop := attack(t, path)
		persist(t, func() error {
			_, err := detachBelow(t.Context(), path)
			return err
		})
		stop()
		if got := content(t, filepath.Join(out.dir, "sub/keep")); got != "data" {
			t.Fatalf("the victim's mount holds %q", got)
		}
		if left := mountsBelow(t, path); len(left) > 0 {
			t.Fatalf("left: %v", left)
		}
	}
}

func TestTopsBelow(t *testing.T) {
	points := []string{"/", "/v", "/v/b/c", "/v/b", "/v/b", "/v/b-c", "/vv/x", "/v/b/c/d", "/v/a"}
	got := topsBelow(points, "/v")
	if diff := cmp.Diff(got, []string{"/v/a", "/v/b", "/v/b-c"}); diff != "" {
		t.Errorf("tops (-got +want):\n%s", diff)
	}
}
