package volumeplugin

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestResizeMemory(t *testing.T) {
	const mib = 1 << 20
	h := newHost(t)
	v := memory(mib)
	path := setUp(t, h, v)
	resize := func(size int64) error { return h.ResizeMemory(uid, v.Dir, size) }
	options := func() string {
		mounts, err := mounttable.Read(mountinfo.SingleEntryFilter(path))
		testkit.Must(t, err)
		return mounts[0].VFSOptions
	}

	// Another kubelet may have mounted the volume without noswap.
	for _, mount := range []func(){
		func() {},
		func() {
			testkit.Must(t, unmount(path))
			testkit.Must(t, unix.Mount("tmpfs", path, "tmpfs", 0, "size=1m"))
		},
	} {
		mount()
		before := options()
		testkit.Must(t, resize(4*mib))
		if got, want := options(), strings.Replace(before, "size=1024k", "size=4096k", 1); got != want || got == before {
			t.Errorf("got options %q, want %q", got, want)
		}
		testkit.Must(t, os.WriteFile(filepath.Join(path, "big"), make([]byte, 2*mib), 0o600))
		if err := resize(mib); err == nil || !strings.Contains(err.Error(), "its files need more") {
			t.Errorf("below the usage: got %v, want an error that says so", err)
		}
		testkit.Must(t, resize(3*mib-1))
	}

	testkit.Must(t, unix.Mount("tmpfs", path, "tmpfs", 0, "size=1m"))
	if err := resize(3*mib - 1); err != nil {
		t.Errorf("the same size below a mount of the pod: %v", err)
	}
	if err := resize(4 * mib); err == nil {
		t.Error("a mount of the pod was resized")
	}
}
