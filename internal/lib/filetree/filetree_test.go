package filetree

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFile(t *testing.T, path string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, nil, 0o644))
}

// list returns the paths below dir, separated by spaces.
func list(t *testing.T, dir string) string {
	t.Helper()
	var paths []string
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
		paths = append(paths, path)
		return err
	}))
	return strings.Join(paths[1:], " ")
}

func TestRemove(t *testing.T) {
	const everything = "link other other/file tree tree/link tree/sub tree/sub/file"
	tests := []struct {
		path    string
		want    string
		wantErr error
	}{
		{path: "tree", want: "link other other/file"},
		{path: "tree/", want: "link other other/file"},
		{path: "tree/sub/file", want: "link other other/file tree tree/link tree/sub"},
		{path: "link", want: strings.TrimPrefix(everything, "link ")},
		{path: "link/", want: strings.TrimPrefix(everything, "link ")},
		{path: "missing", want: everything},
		{path: "missing/too", want: everything},
		{path: "", want: everything},
		{path: "tree/.", want: everything, wantErr: unix.EINVAL},
		{path: "tree/sub/..", want: everything, wantErr: unix.EINVAL},
	}
	for _, test := range tests {
		t.Run(test.path, func(t *testing.T) {
			t.Chdir(t.TempDir())
			writeFile(t, "tree/sub/file")
			writeFile(t, "other/file")
			must(t, os.Symlink("other", "link"))
			must(t, os.Symlink("../other", "tree/link"))

			if err := Remove(test.path); !errors.Is(err, test.wantErr) {
				t.Errorf("got %v, want %v", err, test.wantErr)
			}
			if diff := cmp.Diff(list(t, "."), test.want); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestRemoveThroughADescriptor(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, dir+"/tree/"+strings.Repeat("deep/", 3*openLevels)+"file")
	for i := range 3 * namesPerRead {
		writeFile(t, fmt.Sprint(dir, "/tree/", i))
	}
	must(t, os.Mkdir(dir+"/tree/unreadable", 0))
	parent, err := os.Open(dir)
	must(t, err)
	defer parent.Close()

	must(t, Remove(fmt.Sprintf("/proc/self/fd/%d/tree", parent.Fd())))
	if left := list(t, dir); left != "" {
		t.Errorf("left: %s", left)
	}
}

// Bind mounts of the same filesystem have the tree's own device number.
func TestRemoveStopsAtAMount(t *testing.T) {
	testenv.Need(t, "root")
	for name, mount := range map[string]struct{ source, target string }{
		"the path itself": {"data", "tree"},
		"a directory":     {"data", "tree/sub"},
		"a file":          {"data/file", "tree/sub/file"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			writeFile(t, dir+"/data/file")
			writeFile(t, dir+"/tree/sub/file")
			target := filepath.Join(dir, mount.target)
			must(t, unix.Mount(filepath.Join(dir, mount.source), target, "", unix.MS_BIND, ""))
			defer func() { must(t, unix.Unmount(target, 0)) }()

			err := Remove(dir + "/tree")
			if !errors.Is(err, ErrMounted) || !strings.Contains(err.Error(), `"`+mount.target+`"`) {
				t.Errorf("got %v, want %v with the mount point", err, ErrMounted)
			}
			if got := list(t, dir+"/data"); got != "file" {
				t.Errorf("the mounted directory holds %q, want its file", got)
			}
		})
	}
}

func TestRemoveLeavesTheParentProtected(t *testing.T) {
	dir := t.TempDir()
	disktest.Tmpfs(t, dir)
	writeFile(t, dir+"/parent/file")
	disktest.Run(t, "chattr", "+i", dir+"/parent/file", dir+"/parent")
	if err := Remove(dir + "/parent/file"); !errors.Is(err, unix.EPERM) {
		t.Errorf("in an immutable parent: got %v, want %v", err, unix.EPERM)
	}
	must(t, Remove(dir+"/parent"))
}
