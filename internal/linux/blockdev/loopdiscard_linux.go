package blockdev

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// A loop device turns a discard, such as that of fstrim, into a hole in its file. The only way to
// prevent that is the device's limit in sysfs, which outlasts the file's attachment and would affect
// the next program that gets the device. Files that must not get holes therefore use devices of
// their own, with numbers that the kernel does not reach by itself, and those are removed after use.
const (
	firstDedicatedLoop = 3000
	dedicatedLoops     = 1000
)

// attachWithoutDiscard attaches a file to a dedicated loop device that rejects discards.
func attachWithoutDiscard(control *os.File, config *unix.LoopConfig) (*os.File, error) {
	const maxMissing = 8
	missing := 0
	for number := firstDedicatedLoop; number < firstDedicatedLoop+dedicatedLoops; number++ {
		err := unix.IoctlSetInt(int(control.Fd()), unix.LOOP_CTL_ADD, number)
		if err != nil && !errors.Is(err, unix.EEXIST) {
			return nil, err
		}
		dev, err := configureLoop(number, config)
		if errors.Is(err, unix.EBUSY) {
			continue
		}
		if err != nil {
			removeLoop(control, number)
			// Another process may be adding this device, or may just have removed it as idle. If
			// that keeps happening, /dev does not show new devices.
			if errors.Is(err, unix.ENOENT) && missing < maxMissing {
				missing++
				continue
			}
			return nil, err
		}
		// If sysfs is read-only, the device still works, as any other would.
		limit := filepath.Join("/sys/block", filepath.Base(dev.Name()), "queue/discard_max_bytes")
		_ = os.WriteFile(limit, []byte("0"), 0)
		return dev, nil
	}
	return nil, errors.New("all dedicated loop devices are in use")
}

// RemoveIdleLoops removes the devices that [LoopOptions.NoDiscard] has created and that are no longer
// in use. A device that it misses is reused, or removed by the next call.
func RemoveIdleLoops() {
	control, err := os.OpenFile(loopControl, os.O_RDWR, 0)
	if err != nil {
		return
	}
	defer control.Close()
	devices, _ := filepath.Glob("/sys/block/loop*") // The pattern is valid.
	for _, device := range devices {
		number, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(device), "loop"))
		isDedicated := err == nil && number >= firstDedicatedLoop && number < firstDedicatedLoop+dedicatedLoops
		if isDedicated {
			removeLoop(control, number)
		}
	}
}

// removeLoop does nothing to a device that is open or has a file.
func removeLoop(control *os.File, number int) {
	_ = unix.IoctlSetInt(int(control.Fd()), unix.LOOP_CTL_REMOVE, number)
}
