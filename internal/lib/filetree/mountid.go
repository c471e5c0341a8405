package filetree

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// MountID returns the mountinfo ID of the mount that contains an open file. Unlike the device
// number, it distinguishes a bind mount from the surrounding filesystem.
func MountID(file *os.File) (uint64, error) {
	var stat unix.Statx_t
	err := unix.Statx(int(file.Fd()), "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_MNT_ID, &stat)
	// qemu-user sets the bit in the mask, but returns the ID 0.
	hasID := stat.Mask&unix.STATX_MNT_ID != 0 && stat.Mnt_id != 0
	if err == nil && hasID {
		return stat.Mnt_id, nil
	}
	return mountIDFromProc(file) // before Linux 5.8
}

func mountIDFromProc(file *os.File) (uint64, error) {
	info, err := os.ReadFile(fmt.Sprint("/proc/self/fdinfo/", file.Fd()))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(info)) {
		if id, ok := strings.CutPrefix(line, "mnt_id:"); ok {
			return strconv.ParseUint(strings.TrimSpace(id), 10, 64)
		}
	}
	return 0, fmt.Errorf("the kernel reports no mount ID for %s", file.Name())
}
