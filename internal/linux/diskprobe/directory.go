package diskprobe

import (
	"context"
	"net/url"
	"slices"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// Contains reports whether other is the directory e or is beneath it. Both are results of Locate.
func (e Entry) Contains(other Entry) bool {
	a := e.Identity
	b := other.Identity
	return a.Kind == Filesystem && b.Kind == Filesystem && a.Superblock == b.Superblock && contains(a.Root, b.Root)
}

// DirectoryUser describes a user of the directory at path, or returns "" if there is none. A user
// is a pod for which the kubelet has set up the PersistentVolume pv, or a mount of the directory or
// of anything beneath it, in any mount namespace that this process can see.
func (inv *Inventory) DirectoryUser(ctx context.Context, path, pv string) (string, error) {
	v := inv.newView()
	return fscall.Do(ctx, &inv.calls, "users of "+path, inv.timeout, func() (string, error) {
		pods, err := v.pods()
		if err != nil {
			return "", err
		}
		if uid, ok := pods.byPV[pv]; ok {
			return "it is a volume of the pod with UID " + uid, nil
		}
		dir, err := v.locate(path, false)
		if err != nil {
			return "", err
		}
		root, err := url.PathUnescape(dir.Identity.Root)
		if err != nil {
			return "", err
		}
		if _, err := v.mounts(); err != nil {
			return "", err
		}
		for _, table := range v.tables() {
			mounts := table.bySuperblock[dir.Identity.Superblock]
			if i := slices.IndexFunc(mounts, func(m *mount) bool { return contains(root, m.root) }); i >= 0 {
				return "it is mounted on " + mounts[i].point, nil
			}
		}
		asMount := &mount{superblock: dir.Identity.Superblock, root: root}
		if found := containerHazards(asMount, nil); len(found) > 0 {
			return found[0].Detail, nil
		}
		return "", nil
	})
}

// Mounts returns the mounts of this process's namespace.
func Mounts() ([]*mountinfo.Info, error) { return mounttable.Read(nil) }
