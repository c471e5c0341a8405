package doctor

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A Kernel describes the running kernel. Features are probed, because distributions backport them
// and seccomp filters hide them.
type Kernel struct {
	Release   string
	PageSize  int  // bytes
	NoOpenat2 bool // before Linux 5.6
	NoPidfd   bool // without PIDFD_NONBLOCK: before Linux 5.10
}

func probeKernel() Kernel {
	var name unix.Utsname
	_ = unix.Uname(&name) // fails only for an invalid pointer
	return Kernel{
		Release:   unix.ByteSliceToString(name.Release[:]),
		PageSize:  os.Getpagesize(),
		NoOpenat2: unsupported(unix.Openat2(unix.AT_FDCWD, "/", &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC})),
		NoPidfd:   unsupported(unix.PidfdOpen(os.Getpid(), unix.PIDFD_NONBLOCK)),
	}
}

// unsupported closes the descriptor that a system call returned, and reports whether the call or
// its flags are unavailable.
func unsupported(fd int, err error) bool {
	if err == nil {
		_ = unix.Close(fd) // nothing was written
	}
	return errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EPERM)
}

func kernel(h Host) Finding {
	const remedy = "upgrade to Linux 5.10 or later; in a container, allow the call in its seccomp profile"
	found := "Linux " + h.Kernel.Release
	switch {
	case h.Kernel.NoOpenat2:
		return Finding{"kernel", Error, found + " lacks openat2", "it confines paths to their volume", remedy}
	case h.Kernel.NoPidfd && h.Endpoint == "":
		return Finding{"kernel", Error, found + " lacks pidfd_open with PIDFD_NONBLOCK", "the node supervises containerd through it", remedy}
	}
	return ok("kernel", "%s", found)
}

// pageSize is only a note, because most images run with any page size.
func pageSize(h Host) Finding {
	const usual = 4 << 10
	if h.Kernel.PageSize <= usual {
		return Finding{}
	}
	remedy := shellword.Remedyf("use an image that is built for this page size, or boot a kernel with 4 KiB pages")
	if strings.Contains(h.Kernel.Release, "rpi-2712") { // the default kernel of a Raspberry Pi 5
		remedy += ": add kernel=kernel8.img to /boot/firmware/config.txt"
	}
	return Finding{
		"page-size", Note, fmt.Sprintf("%d KiB: images that are built for 4 KiB pages may crash", h.Kernel.PageSize>>10),
		`jemalloc exits with "Unsupported system page size" if the kernel's pages are larger than those of its build`, remedy,
	}
}
