package disktest

import (
	"fmt"
	"os"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// Isolate re-executes this process in its own mount namespace, and returns only there. Its mounts
// then disappear when it exits, and no container that starts meanwhile retains a copy of one, which
// would keep the device busy. Call it first in main or TestMain. Without root, and in the unit
// layer, it does nothing.
func Isolate() {
	const marker = "HOLDFAST_OWN_MOUNTS"
	if os.Getenv(marker) != "" || !testenv.Has("root") || os.Getenv("HOLDFAST_LAYER") == "unit" {
		return
	}
	runtime.LockOSThread() // the namespace is per thread until the exec
	panic(fmt.Errorf("enter a new mount namespace: %w", restart(append(os.Environ(), marker+"=1"))))
}

func restart(env []string) error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return err
	}
	// The provisioner would take the namespace of process 1 for the host's, and not find the test's mounts there.
	if err := unix.Mount("tmpfs", "/proc/1", "tmpfs", unix.MS_RDONLY, ""); err != nil {
		return fmt.Errorf("hide process 1: %w", err)
	}
	// This namespace's copies of other tests' mounts would keep their devices busy in the same way.
	// They are private by now, so unmounting them does not affect the originals.
	mounts, err := mounttable.Read(nil) // of this thread
	if err != nil {
		return err
	}
	for _, m := range mounts {
		if strings.HasPrefix(m.Source, "/dev/loop") && strings.Contains(m.Mountpoint, "/tmp/") {
			_ = unix.Unmount(m.Mountpoint, unix.MNT_DETACH) // it may have gone with its parent
		}
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	return unix.Exec(self, os.Args, env)
}
