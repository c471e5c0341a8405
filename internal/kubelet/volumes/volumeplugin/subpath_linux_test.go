package volumeplugin

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestBindSubPath(t *testing.T) {
	outside := t.TempDir()
	write(t, filepath.Join(outside, "secret"), "s3cret")
	tests := []struct {
		name    string
		prepare func(t *testing.T, volume string)
		path    string
		want    string // content of the subPath or of its file "f"; "dir" means an empty directory
		wantErr string
	}{
		{"directory", func(t *testing.T, v string) {
			testkit.Must(t, os.MkdirAll(filepath.Join(v, "a/b"), 0o755))
			write(t, filepath.Join(v, "a/b/f"), "1")
		}, "a/b", "1", ""},
		{"file", func(t *testing.T, v string) { write(t, filepath.Join(v, "x"), "2") }, "x", "2", ""},
		{"missing is made", nil, "new/er", "dir", ""},
		{"link inside", func(t *testing.T, v string) {
			testkit.Must(t, os.Mkdir(filepath.Join(v, "real"), 0o755))
			write(t, filepath.Join(v, "real/f"), "3")
			testkit.Must(t, os.Symlink("real", filepath.Join(v, "l")))
		}, "l", "3", ""},
		{"missing below a link inside", func(t *testing.T, v string) {
			testkit.Must(t, os.Mkdir(filepath.Join(v, "real"), 0o755))
			testkit.Must(t, os.Symlink("real", filepath.Join(v, "l")))
		}, "l/new", "dir", ""},
		{"absolute link inside", func(t *testing.T, v string) {
			write(t, filepath.Join(v, "real"), "4")
			testkit.Must(t, os.Symlink(filepath.Join(v, "real"), filepath.Join(v, "l")))
		}, "l", "4", ""},
		{"link that leaves and returns", func(t *testing.T, v string) {
			write(t, filepath.Join(v, "real"), "5")
			testkit.Must(t, os.Symlink(filepath.Join("..", filepath.Base(v), "real"), filepath.Join(v, "l")))
		}, "l", "5", ""},
		{"missing below an absolute link inside", func(t *testing.T, v string) { testkit.Must(t, os.Symlink(v, filepath.Join(v, "l"))) }, "l/new/er", "dir", ""},
		{"link to a sibling with the same prefix", func(t *testing.T, v string) {
			testkit.Must(t, os.Mkdir(v+"2", 0o755))
			testkit.Must(t, os.Symlink(v+"2", filepath.Join(v, "l")))
		}, "l", "", "escapes the volume"},
		{"dangling link out", func(t *testing.T, v string) {
			testkit.Must(t, os.Symlink(filepath.Join(outside, "new"), filepath.Join(v, "l")))
		}, "l", "", "escapes the volume"},
		{"absolute link", func(t *testing.T, v string) { testkit.Must(t, os.Symlink(outside, filepath.Join(v, "l"))) }, "l", "", "escapes the volume"},
		{"relative link out", func(t *testing.T, v string) { testkit.Must(t, os.Symlink("../../../../../..", filepath.Join(v, "l"))) }, "l/etc", "", "escapes the volume"},
		{"link to a secret", func(t *testing.T, v string) {
			testkit.Must(t, os.Symlink(filepath.Join(outside, "secret"), filepath.Join(v, "l")))
		}, "l", "", "escapes the volume"},
		{"magic link", func(t *testing.T, v string) { testkit.Must(t, os.Symlink("/proc/self/root", filepath.Join(v, "l"))) }, "l/etc/passwd", "", "escapes the volume"},
		{"made below a link out", func(t *testing.T, v string) { testkit.Must(t, os.Symlink(outside, filepath.Join(v, "l"))) }, "l/new", "", "escapes the volume"},
		{"dots", nil, "a/../../x", "", "must not contain"},
		{"absolute", nil, "/etc", "", "relative"},
		{"below a file", func(t *testing.T, v string) { write(t, filepath.Join(v, "x"), "") }, "x/y", "", "not a directory"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			h := newHost(t)
			v := volume(podvolumes.EmptyDir)
			path := setUp(t, h, v)
			testkit.Must(t, os.Chmod(path, 0o750))
			if tt.prepare != nil {
				tt.prepare(t, path)
			}
			s := SubPath{PodUID: uid, Volume: "data", VolumeDir: "data", VolumePath: path, Path: tt.path, Container: "app", Index: 2}
			target, err := h.BindSubPath(t.Context(), s)
			if tt.wantErr != "" {
				if err == nil || !strings.Contains(err.Error(), tt.wantErr) {
					t.Errorf("err = %v, want %q", err, tt.wantErr)
				}
				if exists(filepath.Join(outside, "new")) {
					t.Error("made outside the volume")
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if again, err := h.BindSubPath(t.Context(), s); err != nil || again != target || len(mountsBelow(t, string(h.layout))) != 1 {
				t.Errorf("again: %s, %v, mounts %v", again, err, mountsBelow(t, string(h.layout)))
			}
			info, err := os.Stat(target)
			testkit.Must(t, err)
			switch {
			case tt.want == "dir":
				if !info.IsDir() || info.Mode() != fs.ModeDir|0o750 {
					t.Errorf("made as %v", info.Mode())
				}
			case info.IsDir():
				if got := content(t, filepath.Join(target, "f")); got != tt.want {
					t.Errorf("f = %q", got)
				}
			default:
				if got := content(t, target); got != tt.want {
					t.Errorf("content = %q", got)
				}
			}
			for range 2 {
				testkit.Must(t, h.CleanSubPaths(t.Context(), uid))
			}
			if exists(h.layout.SubPaths(uid)) || len(mountsBelow(t, string(h.layout))) != 0 {
				t.Error("left behind")
			}
			testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
		})
	}
}

// A missing subPath of a read-only volume is not created.
func TestBindSubPathReadOnly(t *testing.T) {
	h := newHost(t)
	path := setUp(t, h, volume(podvolumes.EmptyDir))
	s := SubPath{PodUID: uid, Volume: "data", VolumeDir: "data", VolumePath: path, Path: "new", Container: "app", ReadOnly: true}
	if target, err := h.BindSubPath(t.Context(), s); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %s, %v, want that it is not there", target, err)
	}
	if exists(filepath.Join(path, "new")) || exists(h.layout.SubPaths(uid)) {
		t.Error("something was made")
	}
}

// A missing subPath of a claim that only the pod makes read-only is created, and is read-only.
func TestBindSubPathReadOnlyClaim(t *testing.T) {
	h := newHost(t)
	v := volume(podvolumes.Local)
	v.Dir, v.HostPath, v.ReadOnly = "pv-1", t.TempDir(), true
	s := SubPath{PodUID: uid, Volume: "data", VolumeDir: "data", VolumePath: setUp(t, h, v), Path: "new/er", Container: "app", ReadOnly: true}

	s.Source = t.TempDir() // the PersistentVolume's path leads elsewhere by now
	if _, err := h.BindSubPath(t.Context(), s); err == nil || exists(filepath.Join(s.Source, "new")) {
		t.Errorf("err = %v, want nothing created in another directory", err)
	}
	s.Source = v.HostPath
	target, err := h.BindSubPath(t.Context(), s)
	testkit.Must(t, err)
	write(t, filepath.Join(v.HostPath, "new/er/f"), "from the writer")
	if got := content(t, filepath.Join(target, "f")); got != "from the writer" {
		t.Errorf("f = %q", got)
	}
	if err := os.Mkdir(filepath.Join(target, "d"), 0o700); !errors.Is(err, syscall.EROFS) {
		t.Errorf("writing: got %v, want %v", err, syscall.EROFS)
	}
	testkit.Must(t, h.CleanSubPaths(t.Context(), uid))
	testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
}

// A subPath created in a volume with an fsGroup belongs to that group.
func TestBindSubPathGroup(t *testing.T) {
	h := newHost(t)
	path := setUp(t, h, volume(podvolumes.EmptyDir))
	testkit.Must(t, os.Chown(path, -1, 4711))
	testkit.Must(t, os.Chmod(path, 0o770|fs.ModeSetgid))
	_, err := h.BindSubPath(t.Context(), SubPath{PodUID: uid, Volume: "data", VolumeDir: "data", VolumePath: path, Path: "new/er", Container: "app"})
	testkit.Must(t, err)
	for _, dir := range []string{"new", "new/er"} {
		info, err := os.Stat(filepath.Join(path, dir))
		testkit.Must(t, err)
		if gid := info.Sys().(*syscall.Stat_t).Gid; gid != 4711 || info.Mode() != 0o770|fs.ModeSetgid|fs.ModeDir {
			t.Errorf("%s: made with group %d, mode %v", dir, gid, info.Mode())
		}
	}
	testkit.Must(t, h.CleanSubPaths(t.Context(), uid))
}

// A bound subPath is unaffected when the pod swaps it for a symlink.
func TestBindSubPathExchanged(t *testing.T) {
	h := newHost(t)
	path := setUp(t, h, volume(podvolumes.EmptyDir))
	testkit.Must(t, os.Mkdir(filepath.Join(path, "a"), 0o755))
	write(t, filepath.Join(path, "a/f"), "inside")
	s := SubPath{PodUID: uid, Volume: "data", VolumeDir: "data", VolumePath: path, Path: "a", Container: "app"}
	target, err := h.BindSubPath(t.Context(), s)
	testkit.Must(t, err)
	testkit.Must(t, os.Rename(filepath.Join(path, "a"), filepath.Join(path, "b")))
	testkit.Must(t, os.Symlink("/etc", filepath.Join(path, "a")))
	if got := content(t, filepath.Join(target, "f")); got != "inside" {
		t.Errorf("f = %q", got)
	}
	if _, err := h.BindSubPath(t.Context(), s); err == nil {
		t.Error("bound to a link out of the volume")
	}
}

// A key of a content volume is bound again after the content is replaced. A missing key is an empty
// directory outside the volume.
func TestBindSubPathContent(t *testing.T) {
	h := newHost(t)
	v := volume(podvolumes.Secret)
	v.Files = files("old")
	path := setUp(t, h, v)
	s := SubPath{PodUID: uid, Volume: "data", VolumeDir: "data", VolumePath: path, Path: "key", Container: "app", Content: true}
	target, err := h.BindSubPath(t.Context(), s)
	testkit.Must(t, err)
	v.Files = files("new")
	setUp(t, h, v)
	if got := content(t, target); got != "old" {
		t.Errorf("before: %q", got)
	}
	if _, err = h.BindSubPath(t.Context(), s); err != nil || content(t, target) != "new" {
		t.Errorf("after: %q, %v", content(t, target), err)
	}
	s.Path = "missing"
	target, err = h.BindSubPath(t.Context(), s)
	testkit.Must(t, err)
	if left, err := os.ReadDir(target); err != nil || len(left) != 0 || exists(filepath.Join(path, "missing")) {
		t.Errorf("missing part: %v, %v", left, err)
	}
	if info, err := os.Stat(target); err != nil || info.Mode().Perm() != 0o755 {
		t.Errorf("missing part: got %v, %v; want a directory that every user can list", info, err)
	}
	testkit.Must(t, h.CleanSubPaths(t.Context(), uid))
	testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
}

// A claim's subPath is mounted under the name of its PersistentVolume. A mount that Holdfast 0.9.0 made under the
// name of the pod's volume lasts as long as the pod.
func TestSubPathOfAClaim(t *testing.T) {
	h := newHost(t)
	s := SubPath{PodUID: uid, Volume: "data", VolumeDir: "data", VolumePath: setUp(t, h, volume(podvolumes.EmptyDir)), Path: "a", Container: "app", Index: 1}
	old, err := h.BindSubPath(t.Context(), s)
	testkit.Must(t, err)
	write(t, filepath.Join(old, "f"), "kept")

	s.VolumeDir = "pv-1"
	target, err := h.BindSubPath(t.Context(), s)
	if want := filepath.Join(h.layout.Pod(uid), "volume-subpaths/pv-1/app/1"); err != nil || target != want {
		t.Fatalf("BindSubPath = %q, %v; want %q", target, err, want)
	}
	for _, dir := range []string{old, target} {
		if got := content(t, filepath.Join(dir, "f")); got != "kept" {
			t.Errorf("f in %s = %q", dir, got)
		}
	}

	testkit.Must(t, h.CleanSubPaths(t.Context(), uid))
	if left := mountsBelow(t, string(h.layout)); len(left) > 0 {
		t.Errorf("still mounted: %v", left)
	}
}
