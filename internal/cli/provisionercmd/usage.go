package provisionercmd

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/diskusage"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

const (
	// measureTimeout limits the time spent on counting files, so that the table appears promptly.
	measureTimeout = 1500 * time.Millisecond
	// pathTimeout limits the wait for a filesystem that does not respond, such as the share of a dead server.
	pathTimeout = 5 * time.Second
)

// measureUsage sets Used for the volumes whose usage the provisioner does not know. A device has a
// known usage only while it is mounted. It returns the paths of the volumes that did not respond, sorted.
func measureUsage(ctx context.Context, rows []DiskRow) (unresponsive []string) {
	var paths []string
	for _, row := range rows {
		if row.needsUsage() {
			paths = append(paths, row.Path)
		}
	}
	hung := presence.NewProber(pathTimeout).CheckAll(ctx, paths)
	unresponsive = slices.Collect(maps.Keys(hung))

	counting, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	mountPoints := map[uint64]string{}
	mounts, _ := diskprobe.Mounts() // without them, devices show no usage
	for _, m := range mounts {
		mountPoints[unix.Mkdev(uint32(m.Major), uint32(m.Minor))] = m.Mountpoint
	}

	var calls fscall.Tracker
	var mu sync.Mutex // guards unresponsive
	var wg sync.WaitGroup
	for i, row := range rows {
		if !row.needsUsage() || hung[row.Path] != nil {
			continue
		}
		wg.Go(func() {
			measured, err := fscall.Do(ctx, &calls, row.Path, pathTimeout, func() (DiskRow, error) { return row.withUsage(counting, mountPoints), nil })
			if err == nil {
				rows[i] = measured
				return
			}
			mu.Lock()
			defer mu.Unlock()
			unresponsive = append(unresponsive, row.Path)
		})
	}
	wg.Wait()
	slices.Sort(unresponsive)
	return unresponsive
}

// withUsage returns r with its usage. mountPoints has the mount point of each device.
func (r DiskRow) withUsage(ctx context.Context, mountPoints map[uint64]string) DiskRow {
	switch {
	case r.Identity.Kind == diskprobe.Block:
		r.Used = filesystemUsage(mountPoints[r.Identity.Device])
	case r.Identity.Kind == diskprobe.Filesystem && r.Identity.Root == "/":
		r.Used = filesystemUsage(r.Path)
	default:
		usage, _ := diskusage.Measure(ctx, r.Path, diskusage.Options{Workers: 2}) // after an error it is a lower bound
		r.Used = int64(usage.Bytes)
		r.UsedAtLeast = ctx.Err() != nil
	}
	return r
}

func (r DiskRow) needsUsage() bool { return r.Used <= 0 && r.hasData() }

// hasData reports whether a row is replaced data, or a volume of the provisioner that is present and was used.
func (r DiskRow) hasData() bool {
	if r.Replaced {
		return r.Path != ""
	}
	return r.Managed && (erasable(r.State) || r.State == lifecycle.StateBound || r.State == lifecycle.StateReleased)
}

// filesystemUsage returns 0 if the usage is unknown.
func filesystemUsage(dir string) int64 {
	var disk unix.Statfs_t
	if dir == "" || unix.Statfs(dir, &disk) != nil {
		return 0
	}
	return int64((disk.Blocks - disk.Bfree) * uint64(disk.Bsize))
}

func (r DiskRow) usage() string {
	switch {
	case r.Used == 0:
		return ""
	case r.UsedAtLeast:
		return ">" + cli.Size(uint64(r.Used))
	default:
		return cli.Size(uint64(r.Used))
	}
}
