package diskprobe

import (
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

// A WriteCounter is the kernel's count of the sectors written to a device. It reveals writes to
// the middle of a device, which a probe does not read. The zero value means that there is no count.
type WriteCounter struct {
	// Epoch identifies the boot and the attachment of the device. Counts of different epochs are
	// not comparable.
	Epoch   string `json:"epoch"`
	Sectors uint64 `json:"sectors"`
}

// Fields of a device's stat file; see Documentation/block/stat.rst in the kernel.
const (
	statWriteSectors   = 6
	statDiscardSectors = 13
)

// ioStat returns a field of a device's I/O statistics, and false if the kernel does not count.
func ioStat(number uint64, field int) (uint64, bool) {
	fields := strings.Fields(attribute(number, "stat"))
	if field >= len(fields) || attribute(blockdev.Whole(number), "queue/iostats") != "1" {
		return 0, false
	}
	n, err := strconv.ParseUint(fields[field], 10, 64)
	return n, err == nil
}

func writeCounter(id Identity) WriteCounter {
	sectors, ok := ioStat(id.Device, statWriteSectors)
	if !ok {
		return WriteCounter{}
	}
	return WriteCounter{Epoch: epoch(id), Sectors: sectors}
}

func epoch(id Identity) string { return fmt.Sprint(id.Boot, "/", id.Sequence, "/", id.Device) }

// IsOf reports whether the count was taken from the device id, which has stayed attached since.
func (c WriteCounter) IsOf(id Identity) bool { return c.Epoch == epoch(id) }

// mediaState returns a value that changes when a device is written to, resized or replaced, or
// when its driver reports an error. It reads only sysfs, and returns "" if the kernel does not
// count the device's writes.
func mediaState(number uint64) string {
	disk := blockdev.Whole(number) // a partition can be written through its disk
	written, ok := ioStat(disk, statWriteSectors)
	if !ok {
		return ""
	}
	discarded, _ := ioStat(disk, statDiscardSectors)
	return fmt.Sprintln(written, discarded, sequence(disk), attribute(number, "start"), deviceSize(number),
		attribute(disk, "device/state"), attribute(disk, "device/ioerr_cnt"))
}

// canSpinDown reports whether reading a device may prevent its motor from stopping. A loop device
// is read through the page cache of its backing file.
func canSpinDown(number uint64) bool {
	disk := blockdev.Whole(number)
	return attribute(disk, "queue/rotational") == "1" && !strings.HasPrefix(deviceName(disk), "loop")
}

// A mediaCache stores the results of reading devices for as long as their [mediaState] is
// unchanged, so that idle disks remain idle. A nil cache stores nothing.
type mediaCache struct {
	// maxAge is the time after which a device is read again although it is unchanged. It does not
	// apply to a device that can spin down.
	maxAge time.Duration

	mu      sync.Mutex // guards results
	results map[mediaKey]mediaResult
}

type mediaKey struct {
	device uint64
	what   string // the name of the result, such as "size"
}

type mediaResult struct {
	state  string // the device's mediaState before the read
	readAt time.Time
	value  any
}

// readCached returns the cached result of read, or calls it. Errors are not cached.
func readCached[T any](c *mediaCache, device uint64, what string, read func() (T, error)) (T, error) {
	if c == nil {
		return read()
	}
	// The state is taken first, so that a write during the read invalidates the result.
	key := mediaKey{device, what}
	state := mediaState(device)
	c.mu.Lock()
	last, ok := c.results[key]
	c.mu.Unlock()
	isUnchanged := ok && state != "" && last.state == state
	if isUnchanged && (time.Since(last.readAt) < c.maxAge || canSpinDown(device)) {
		return last.value.(T), nil
	}

	value, err := read()
	if err != nil {
		c.forget(device)
		return value, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.results[key] = mediaResult{state, time.Now(), value}
	return value, nil
}

// forget drops the results of a device.
func (c *mediaCache) forget(device uint64) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.results, func(key mediaKey, _ mediaResult) bool { return key.device == device })
}
