package volumeplugin

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// grow enlarges a loop device, as an administrator would a disk.
func grow(t *testing.T, device string, size int64) {
	t.Helper()
	backing := strings.TrimSpace(content(t, "/sys/block/"+filepath.Base(device)+"/loop/backing_file"))
	testkit.Must(t, os.Truncate(backing, size))
	loop, err := os.Open(device)
	testkit.Must(t, err)
	defer loop.Close()
	testkit.Must(t, unix.IoctlSetInt(int(loop.Fd()), unix.LOOP_SET_CAPACITY, 0))
}

// fsSize returns the capacity in bytes of the filesystem at path.
func fsSize(t *testing.T, path string) uint64 {
	t.Helper()
	var stat unix.Statfs_t
	testkit.Must(t, unix.Statfs(path, &stat))
	return stat.Blocks * uint64(stat.Bsize)
}

// testGrow expands the filesystem on a device while a pod has it mounted.
func testGrow(t *testing.T, fsType string) {
	h, device := newDiskHost(t, 320<<20)
	v := onDisk("pv-1", device)
	v.FSType = fsType
	growTo := func(size int64) error {
		t.Helper()
		v.PodUID, v.GrowTo = uid, size
		return h.Grow(t.Context(), &v)
	}
	if err := growTo(320 << 20); err == nil || !strings.Contains(err.Error(), "is not mounted") {
		t.Errorf("not mounted: %v", err)
	}
	path, err := setUpFor(t, h, uid, v)
	testkit.Must(t, err)
	write(t, filepath.Join(path, "file"), "data")
	before := fsSize(t, path)
	if err := growTo(400 << 20); !errors.Is(err, podvolumes.ErrCannotGrow) || !strings.Contains(err.Error(), "has 335544320 bytes, but 419430400 are required") {
		t.Errorf("a device that is too small: %v", err)
	}
	grow(t, device, 400<<20)
	for range 2 {
		testkit.Must(t, growTo(400<<20))
	}
	if got := fsSize(t, path); got < before+70<<20 {
		t.Errorf("it has %d bytes, and had %d", got, before)
	}
	if got := content(t, filepath.Join(path, "file")); got != "data" {
		t.Errorf("the file holds %q", got)
	}
}

// ext4 is left to TestGrowExt4, because growing it online requires CAP_SYS_RESOURCE.
func TestGrow(t *testing.T) {
	for _, fsType := range []string{"xfs", "btrfs"} {
		t.Run(fsType, func(t *testing.T) {
			testenv.Need(t, "mkfs."+fsType)
			testGrow(t, fsType)
		})
	}
}

// A directory needs no expansion, and other volume kinds cannot grow.
func TestGrowNothing(t *testing.T) {
	h := newHost(t)
	v := onDisk("pv-1", t.TempDir())
	v.PodUID, v.GrowTo = uid, 1<<20
	testkit.Must(t, h.Grow(t.Context(), &v))
	v.Kind = podvolumes.HostPath
	if err := h.Grow(t.Context(), &v); !errors.Is(err, podvolumes.ErrCannotGrow) {
		t.Errorf("hostPath: %v", err)
	}
}

// The permission error of resize2fs is explained with the capability and a remedy.
func TestExplainResizeError(t *testing.T) {
	for name, test := range map[string]struct{ said, want string }{
		"no permission": {
			"resize2fs 1.47.0\nresize2fs: Permission denied to resize filesystem\n",
			"online resize requires CAP_SYS_RESOURCE, which this node lacks; stop the volume's pods and run resize2fs manually: resize2fs 1.47.0 resize2fs: Permission denied to resize filesystem",
		},
		"anything else": {"xfs_growfs: no such\ndevice", "xfs_growfs: no such device"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := explainResizeError(test.said); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
