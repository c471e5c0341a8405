package diskprobe

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// stampTimeout limits the comparison of stamps at the start of a scan.
const stampTimeout = time.Second

// A stamp changes whenever a mount point is unmounted, replaced, resized, shut down or remounted read-only,
// and when its root directory is modified. Taking one costs three system calls and an inspection
// twenty, and nearly every scan finds nearly every mount unchanged. Probe and Acquire never rely
// on stamps.
type stamp struct {
	mount, device, inode uint64
	// born is needed because the kernel reuses mount IDs, device numbers and inode numbers.
	born    unix.StatxTimestamp
	changed unix.StatxTimestamp
	fsid    unix.Fsid
	blocks  uint64
	flags   uint64
}

func newStamp(stat *unix.Statx_t, fs *unix.Statfs_t) stamp {
	if stat.Mask&stampMask != stampMask {
		return stamp{}
	}
	return stamp{
		mount:   stat.Mnt_id,
		device:  unix.Mkdev(stat.Dev_major, stat.Dev_minor),
		inode:   stat.Ino,
		born:    stat.Btime,
		changed: stat.Ctime,
		fsid:    fs.Fsid,
		blocks:  fs.Blocks,
		flags:   uint64(fs.Flags),
	}
}

const stampMask = unix.STATX_MNT_ID | unix.STATX_INO | unix.STATX_BTIME | unix.STATX_CTIME

// stampAt returns the zero stamp on any error, and if the kernel omits a required field.
func stampAt(path string) stamp {
	var stat unix.Statx_t
	var fs unix.Statfs_t
	if unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW, stampMask, &stat) != nil || unix.Statfs(path, &fs) != nil || checkNotShutDown(path, &fs) != nil {
		return stamp{}
	}
	return newStamp(&stat, &fs)
}

// stampOf is stampAt for an open directory whose filesystem was just measured.
func stampOf(dir *os.File, fs *unix.Statfs_t) stamp {
	var stat unix.Statx_t
	if unix.Statx(int(dir.Fd()), "", unix.AT_EMPTY_PATH, stampMask, &stat) != nil {
		return stamp{}
	}
	return newStamp(&stat, fs)
}

// A stampedEntry is an entry with the stamp that it had when it was inspected.
type stampedEntry struct {
	Entry
	stamp   stamp
	changed int64 // ctime of a mount point's root directory, also where there is no stamp
}

// unchanged returns, by name, the entries of the last scan of dir that need no new inspection. If
// an entry hangs it returns no entries, and the inspections then determine which entry hangs.
func (inv *Inventory) unchanged(ctx context.Context, v *view, dir string) map[string]*stampedEntry {
	value, _ := inv.scans.Load(dir)
	last, _ := value.([]*stampedEntry)
	same, _ := fscall.Do(ctx, &inv.calls, "stamps of "+dir, stampTimeout, func() (map[string]*stampedEntry, error) {
		same := make(map[string]*stampedEntry, len(last))
		for _, e := range last {
			if v.isUnchanged(e) {
				same[e.Name] = e
			}
		}
		return same, nil
	})
	return same
}

// isUnchanged reports whether an entry of an earlier scan still describes its mount point. It is false
// for an entry without a stamp, such as a block device.
func (v *view) isUnchanged(e *stampedEntry) bool {
	if e.stamp == (stamp{}) || stampAt(e.Path) != e.stamp {
		return false
	}
	id := &e.Identity
	device, err := v.backingDevice(id.Device)
	sameSerial := device.Serial == id.Serial && device.SharedSerial == id.SharedSerial
	sameSharing := device.SharedPartitionUUID == id.SharedPartitionUUID && device.SharedFilesystemUUID == id.SharedFilesystemUUID
	if err != nil || device.Sequence != id.Sequence || !sameSerial || !sameSharing {
		return false
	}
	table, err := v.mounts()
	if err != nil || table.byID[e.stamp.mount] == nil {
		return false
	}
	m := table.byID[e.stamp.mount]
	hasFailed := !e.ReadOnly && v.rejectsWrites(m, e.Path)
	return !hasFailed && escape(m.root) == id.Root // the source of a bind mount can be renamed or deleted
}
