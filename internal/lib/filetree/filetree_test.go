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
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func writeFile(t *testing.T, path string) {
	t.Helper()
	testkit.Must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	testkit.Must(t, os.WriteFile(path, nil, 0o644))
}

// list returns the paths below dir, separated by spaces.
func list(t *testing.T, dir string) string {
	t.Helper()
	var paths []string
	testkit.Must(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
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
			testkit.Must(t, os.Symlink("other", "link"))
			testkit.Must(t, os.Symlink("../other", "tree/link"))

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
	testkit.Must(t, os.Mkdir(dir+"/tree/unreadable", 0))
	parent, err := os.Open(dir)
	testkit.Must(t, err)
	defer parent.Close()

	testkit.Must(t, Remove(fmt.Sprintf("/proc/self/fd/%d/tree", parent.Fd())))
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
			testkit.Must(t, unix.Mount(filepath.Join(dir, mount.source), target, "", unix.MS_BIND, ""))
			defer func() { testkit.Must(t, unix.Unmount(target, 0)) }()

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
	testkit.Must(t, Remove(dir+"/parent"))
}
