package reconciler

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
)

// This file finds the storage behind the paths that the scan does not cover, such as those of hostPath PVs and pools.

// unresolved reports whether a located path may lead to storage that could not be identified, as
// opposed to leading nowhere.
func unresolved(target *diskprobe.Entry) bool {
	nowhere := []error{fs.ErrNotExist, syscall.ENOTDIR, syscall.ELOOP, syscall.ENAMETOOLONG}
	return target.Err != nil && !slices.ContainsFunc(nowhere, func(err error) bool { return errors.Is(target.Err, err) })
}

// resolvedPaths caches where host paths lead, for the duration of one scan.
type resolvedPaths struct {
	mu      sync.Mutex // guards the fields below
	scan    *volumecache.Scan
	targets map[string]func() *diskprobe.Entry
}

// resolve returns the storage behind a host path that is not a usable discovery entry.
func (r *Reconciler) resolve(ctx context.Context, scan *volumecache.Scan, path string) *diskprobe.Entry {
	c := &r.resolved
	c.mu.Lock()
	if c.scan != scan {
		c.scan = scan
		c.targets = map[string]func() *diskprobe.Entry{}
	}

	target := c.targets[path]
	if target == nil {
		// Other workers share the result, so it must not depend on this one's deadline.
		target = sync.OnceValue(func() *diskprobe.Entry { return r.locatePath(context.WithoutCancel(ctx), scan, path) })
		c.targets[path] = target
	}

	c.mu.Unlock()
	entry := target()
	if unresolved(entry) {
		// An unresolved path delays wipes, so the result is not cached.
		c.mu.Lock()
		delete(c.targets, path)
		c.mu.Unlock()
	}
	return entry
}

// locatePath returns the storage behind a host path. In a container, the configured directories are mounted elsewhere:
// with the hostDir /mnt/disks and the mountDir /local-disks, /mnt/disks/ssd1 is at /local-disks/ssd1.
func (r *Reconciler) locatePath(ctx context.Context, scan *volumecache.Scan, path string) *diskprobe.Entry {
	local := path
	longest := 0
	translate := func(hostDir, mountDir string) {
		hostDir = filepath.Clean(hostDir)
		if rest, ok := fspath.Rel(path, hostDir); ok && len(hostDir) > longest {
			local = filepath.Join(mountDir, rest)
			longest = len(hostDir)
		}
	}
	for _, class := range scan.Settings.StorageClassMap {
		translate(class.HostDir, class.MountDir)
	}
	for _, pool := range scan.Settings.DirectoryClassMap {
		translate(pool.HostDir, cmp.Or(pool.MountDir, pool.HostDir))
	}
	onHost := local == path // A path that was not translated is resolved in the host's mount namespace.
	return new(r.cfg.Inventory.Locate(ctx, local, onHost))
}
