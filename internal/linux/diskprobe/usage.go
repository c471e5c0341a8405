package diskprobe

import (
	"context"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// Usage describes the current users of a volume.
type Usage struct {
	Hazards []Hazard
	// Pod is the UID of a pod for which the kubelet has set up the volume's PersistentVolume, or is
	// trying to.
	Pod string
	// PodsVisible indicates that the kubelet's pods directory was read.
	PodsVisible bool
}

// Usage returns the users of an entry of a Scan or Inspect. pv is the name of its
// PersistentVolume, if it has one. Usage reads the kernel's tables and the pods directory but
// never opens the volume, so it is safe while a pod or a cleaner uses it.
func (inv *Inventory) Usage(ctx context.Context, e Entry, pv string) (Usage, error) {
	return inv.usage(ctx, inv.newView(), e, pv)
}

// ScannedUsage is like Usage, but shares its tables with the latest Scan or Inspect. It is cheap
// enough to call for every volume, and may be as old as that scan.
func (inv *Inventory) ScannedUsage(ctx context.Context, e Entry, pv string) (Usage, error) {
	return inv.usage(ctx, inv.lastView.Load(), e, pv)
}

func (inv *Inventory) usage(ctx context.Context, v *view, e Entry, pv string) (Usage, error) {
	return fscall.Do(ctx, &inv.calls, "usage", inv.timeout, func() (Usage, error) {
		h := &handle{id: e.Identity}
		if e.Kind == Filesystem {
			table, err := v.mounts()
			if err != nil {
				return Usage{}, err
			}
			h.mount = table.byID[e.mountID]
			if h.mount == nil || h.mount.superblock != e.Identity.Superblock {
				return Usage{}, fmt.Errorf("%q: %w", e.Path, ErrNotMountPoint)
			}
		}
		found, err := v.hazards(h)
		if err != nil {
			return Usage{}, err
		}
		pods, err := v.pods()
		return Usage{Hazards: found, Pod: pods.byPV[pv], PodsVisible: pods.visible}, err
	})
}

// An Activity is a comparable summary of the writes to a volume and of its users. It changes
// between two scans if a device or the root directory of a mount point was modified, or if the
// volume has gained or lost a user.
type Activity struct {
	media   string // the mediaState of a block device
	changed int64  // ctime of the root directory, in nanoseconds
	users   int
}

// activity reads only the kernel's tables and the pods directory.
func (v *view) activity(e *stampedEntry) Activity {
	table, err := v.mounts()
	switch {
	case e.Err != nil || err != nil:
		return Activity{}
	case e.Kind == Block:
		return Activity{media: mediaState(e.Identity.Device), users: len(v.deviceHazards(e.Identity.Device))}
	}

	a := Activity{changed: e.changed}
	if m := table.byID[e.mountID]; m != nil {
		a.users = len(m.children)
		for _, other := range table.bySuperblock[m.superblock] {
			if contains(m.root, other.root) {
				a.users++
			}
		}
	}
	return a
}
