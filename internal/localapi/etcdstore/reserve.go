package etcdstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
)

const (
	// reserveSize is the disk space that the store sets aside for a full disk.
	reserveSize = 32 << 20
	// minFreeToBoot is the free space that ReleaseReserve aims for. The container runtime and the
	// pods need some too.
	minFreeToBoot = 16 << 20
)

// A reserve is a file that occupies disk space and contains no data. It shrinks only just before a write
// that the disk has no space for. If it shrank earlier, the process that filled the disk would take the
// space. Its methods may be called concurrently.
type reserve struct {
	dir string
	mu  sync.Mutex // serializes changes to the file
}

func (r *reserve) path() string { return filepath.Join(r.dir, "reserve") }

func (r *reserve) size() int64 {
	info, err := os.Stat(r.path())
	if err != nil {
		return 0
	}
	return info.Size()
}

// release shrinks the reserve, to no less than minSize bytes, until the disk has want bytes free. A
// failure shows as a lack of free space.
func (r *reserve) release(want uint64, minSize int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	free := freeBytes(r.dir)
	size := r.size()
	if free >= want || size <= minSize {
		return
	}
	const margin = 1 << 20 // for the writes that follow, and the filesystem's rounding
	missing := int64(want-free) + margin
	_ = os.Truncate(r.path(), max(size-missing, minSize))
}

// refill restores the reserve if that leaves enough space to create objects.
func (r *reserve) refill() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	missing := reserveSize - r.size()
	if missing <= 0 || freeBytes(r.dir) < MinFreeToCreate+uint64(missing) {
		return nil
	}
	f, err := os.OpenFile(r.path(), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("reserve disk space: %w", err)
	}
	defer f.Close()
	if err := unix.Fallocate(int(f.Fd()), 0, 0, reserveSize); err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
		return fmt.Errorf("reserve disk space in %s: %w", r.path(), err)
	}
	return nil
}

// ReleaseReserve shrinks the reserve of the store in dir until the disk has enough free space for a node
// to start. It does nothing if the disk has that much space, or if there is no store.
func ReleaseReserve(dir string) { (&reserve{dir: dir}).release(minFreeToBoot, 0) }
