package provisionercmd

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/diskusage"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// measureTimeout limits the time spent on counting files, so that the table appears promptly.
const measureTimeout = 1500 * time.Millisecond

// measureUsage sets Used for the volumes whose usage the provisioner does not know. A device has a
// known usage only while it is mounted.
func measureUsage(ctx context.Context, rows []DiskRow) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	mountPoints := map[uint64]string{}
	mounts, _ := diskprobe.Mounts() // without them, devices show no usage
	for _, m := range mounts {
		mountPoints[unix.Mkdev(uint32(m.Major), uint32(m.Minor))] = m.Mountpoint
	}

	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range rows {
		switch r := &rows[i]; {
		case r.Used > 0 || !r.hasData():
			continue
		case r.Identity.Kind == diskprobe.Block:
			r.Used = filesystemUsage(mountPoints[r.Identity.Device])
		case r.Identity.Kind == diskprobe.Filesystem && r.Identity.Root == "/":
			r.Used = filesystemUsage(r.Path)
		default:
			wg.Go(func() {
				usage, _ := diskusage.Measure(ctx, r.Path, diskusage.Options{Workers: 2}) // after an error it is a lower bound
				r.Used = int64(usage.Bytes)
				r.UsedAtLeast = ctx.Err() != nil
			})
		}
	}
}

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
