package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/fsgroup"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A pod can nest directories beyond the limits on paths and open files. The test uses tmpfs because
// thousands of directories are slow on disk.
func TestRemoveDeep(t *testing.T) {
	h := newHost(t)
	tree := filepath.Join(setUp(t, h, memory(0)), "tree")
	testkit.Must(t, os.Mkdir(tree, 0o700))
	fd, err := unix.Open(tree, unix.O_RDONLY|unix.O_DIRECTORY, 0)
	testkit.Must(t, err)
	for range 5000 {
		testkit.Must(t, unix.Mkdirat(fd, "deep", 0o700))
		testkit.Must(t, unix.Mkdirat(fd, ".deep-1", 0o700))
		next, err := unix.Openat(fd, "deep", unix.O_RDONLY|unix.O_DIRECTORY, 0)
		testkit.Must(t, err)
		testkit.Must(t, unix.Close(fd))
		fd = next
	}
	testkit.Must(t, unix.Close(fd))
	testkit.Must(t, removeTree(t.Context(), tree))
	if exists(tree) {
		t.Error("still there")
	}
}

func TestTearDownManyFiles(t *testing.T) {
	h := newHost(t)
	v := volume(podvolumes.EmptyDir)
	path := setUp(t, h, v)
	for i := range 3000 {
		write(t, filepath.Join(path, fmt.Sprint(i)), "")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := removeTree(ctx, path); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: %v", err)
	}
	testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
}

// endsAfter is a context that is cancelled after a number of calls to Err.
type endsAfter struct {
	context.Context //nolint:containedctx // it is a context
	asks            int
}

func (e *endsAfter) Err() error {
	e.asks--
	if e.asks < 0 {
		return context.Canceled
	}
	return nil
}

// A cancelled removal stops immediately, and the next one removes the rest.
func TestRemoveInterrupted(t *testing.T) {
	h := newHost(t)
	tree := filepath.Join(setUp(t, h, memory(0)), "tree")
	testkit.Must(t, os.Mkdir(tree, 0o700))
	const files, asks = 20000, 5000
	for i := range files {
		testkit.Must(t, unix.Mknod(filepath.Join(tree, fmt.Sprint(i)), unix.S_IFREG|0o600, 0))
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := removeTree(&endsAfter{ctx, asks}, tree); !errors.Is(err, context.Canceled) {
		t.Errorf("cut short: %v", err)
	}
	left, err := os.ReadDir(tree)
	testkit.Must(t, err)
	if len(left) != files-asks {
		t.Errorf("%d files left, want %d", len(left), files-asks)
	}
	testkit.Must(t, removeTree(t.Context(), tree))
	if exists(tree) {
		t.Error("still there")
	}
}

// An immutable file is reported with a remedy, and everything else is removed.
func TestRemoveImmutable(t *testing.T) {
	h := newHost(t)
	v := volume(podvolumes.EmptyDir)
	for name, flag := range map[string]int{"immutable": unix.STATX_ATTR_IMMUTABLE, "append-only": unix.STATX_ATTR_APPEND} {
		for _, onDir := range []bool{false, true} {
			path := setUp(t, h, v)
			testkit.Must(t, os.MkdirAll(filepath.Join(path, "sub/fixed"), 0o700))
			write(t, filepath.Join(path, "sub/fixed/file"), "")
			write(t, filepath.Join(path, "sub/other"), "")
			fixed := filepath.Join(path, "sub/fixed/file")
			if onDir {
				fixed = filepath.Dir(fixed)
			}
			free := setFlag(t, fixed, flag)
			err := h.TearDown(t.Context(), uid, v.ID)
			if err == nil || !strings.Contains(err.Error(), filepath.Join(path, "sub/fixed/file")+" cannot be removed") || !strings.Contains(err.Error(), "chattr -i -a") {
				t.Errorf("%s, of the directory %v: %v", name, onDir, err)
			}
			if exists(filepath.Join(path, "sub/other")) {
				t.Errorf("%s: another file is left", name)
			}
			free()
			testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
		}
	}
}

// setFlag sets a chattr(1) flag and returns the function that clears it.
func setFlag(t *testing.T, path string, flag int) (free func()) {
	t.Helper()
	f, err := os.Open(path)
	testkit.Must(t, err)
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	testkit.Must(t, err)
	testkit.Must(t, unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags)|flag))
	free = sync.OnceFunc(func() {
		testkit.Must(t, unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags)))
		testkit.Must(t, f.Close())
	})
	t.Cleanup(free)
	return free
}

func TestTreeOperationsReportProgress(t *testing.T) {
	tree := filepath.Join(t.TempDir(), "tree")
	testkit.Must(t, os.MkdirAll(filepath.Join(tree, "a/b/c"), 0o700))
	var reports atomic.Int64
	ctx := podvolumes.WithProgress(t.Context(), func() { reports.Add(1) })

	_, err := fsgroup.Set(ctx, tree, int64(os.Getgid()), nil)
	testkit.Must(t, err)
	if got := reports.Swap(0); got < 3 {
		t.Errorf("fsGroup: got %d reports, want at least 3", got)
	}
	testkit.Must(t, removeTree(ctx, tree))
	if got := reports.Load(); got < 3 {
		t.Errorf("removal: got %d reports, want at least 3", got)
	}
}
