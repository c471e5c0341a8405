package claimdata

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// automountTimeout is how long one attempt to set up a pod's volume waits for an automount.
const automountTimeout = 10 * time.Second

// CheckMount returns an error if no pod may use a local or hostPath PersistentVolume now. It completes
// an interrupted replacement of the volume's data. The provisioner's own CheckMount compares the
// PersistentVolume with the record.
func (g *Gate) CheckMount(ctx context.Context, pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) error {
	v, err := describe(claim, pv)
	if err != nil {
		return err
	}
	if v.Kind != Path {
		return g.checkFiles(ctx, v)
	}
	return g.afterDisk(ctx, v, func() error { return g.checkFiles(ctx, v) })
}

// CheckHostPath is [Gate.CheckMount] for a pod's own hostPath volume. The pod waits for the recorded disks only if
// isData is set.
func (g *Gate) CheckHostPath(ctx context.Context, path string, isData bool) error {
	v := HostDirectory(path)
	if isData {
		return g.afterDisk(ctx, v, func() error { return g.finishSwaps(path) })
	}
	if err := g.checkAutomount(ctx, v); err != nil {
		return err
	}
	return g.finishSwaps(path)
}

// MissingDisk returns the missing disk of a path whose data is not found, or nil. The data may also be in a swap that
// was interrupted, which no pod is starting to complete, so MissingDisk completes that.
func (g *Gate) MissingDisk(path string) *presence.MissingDiskError {
	missing := g.Disks.MissingAt(path)
	if missing == nil {
		_ = g.finishSwaps(path) // If a swap remains, the data stays missing.
	}
	return missing
}

// afterDisk records which disks a Path is on, or that one of them is missing. It then runs check, unless the pod must
// wait for the volume's own disk.
func (g *Gate) afterDisk(ctx context.Context, v *Volume, check func() error) error {
	if err := g.checkAutomount(ctx, v); err != nil {
		return err
	}
	path := g.confine(v.Path)
	missing := g.Disks.Missing(path, v.showsSubmounts())
	g.setMissing(v.Claim, missing)
	waits := missing != nil && missing.Waits
	if waits && !missing.IsPartial() {
		return missing
	}

	if missing == nil {
		// Neither a full disk nor a damaged record may block a pod from its data.
		_ = g.Disks.Accept(path)
		if v.showsSubmounts() {
			_ = g.Disks.AcceptSubmounts(path)
		}
	}
	given := binding{path: path, resolved: fspath.Real(path)}
	g.note(v.Claim, func(f *findings) { f.binding = given })

	// The error of check comes before one for missing submounts, because a subPath may be spared by the latter.
	if err := check(); err != nil || !waits {
		return err
	}
	return missing
}

// checkAutomount must precede the other checks of a volume, each of which would block while the disk is absent.
func (g *Gate) checkAutomount(ctx context.Context, v *Volume) error {
	err := g.Disks.AwaitAutomount(ctx, g.confine(v.Path), min(automountTimeout, g.Disks.Timeout))
	if missing, ok := errors.AsType[*presence.MissingDiskError](err); ok {
		g.setMissing(v.Claim, missing)
	}
	return err
}

// checkFiles is the part of [Gate.CheckMount] that follows the check of the disk.
func (g *Gate) checkFiles(ctx context.Context, v *Volume) error {
	if v.Kind == Directory {
		if pool := g.poolOf(v); g.cfg.Owner.Check(pool) == nil {
			if err := pool.FinishSwaps(); err != nil {
				return err
			}
			// An unfinished swap inside an image file shows only once that is mounted.
			if err := pool.Attach(v.dirName()); err != nil {
				return err
			}
		}
	}

	dir := fspath.Real(g.pathOf(v))
	if err := g.checkNotInCluster(v, dir); err != nil {
		return err
	}
	if isDevice(dir) {
		if err := g.checkWritten(v); err != nil {
			return err
		}
		return g.recoverDevice(ctx, v, dir)
	}
	top := filesystem{dir: dir}
	g.setLookalike(v.Claim, g.lookalikeIn(top))
	return g.recoverTree(v, top)
}

// finishSwaps completes the interrupted swaps that a pod would see through its own hostPath volume, and returns
// an error if one remains.
func (g *Gate) finishSwaps(path string) error {
	resolved := g.mounts().Resolve(path)
	var dirs []string
	var found lookalike
	for dir := resolved; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		dirs = append(dirs, dir)
		found = cmp.Or(found, g.lookalikeIn(filesystem{dir: dir}))
	}
	g.setLookalike(filepath.Clean(path), found)
	for _, r := range g.stageRecords() {
		if shows(resolved, r.Path) && !slices.Contains(dirs, r.Path) {
			dirs = append(dirs, r.Path)
		}
	}

	for _, dir := range dirs {
		// The pod's data is complete even if a stage that was never committed cannot be removed.
		if err := g.recoverTree(HostDirectory(dir), filesystem{dir: dir}); err != nil && g.isSwapping(dir) {
			return fmt.Errorf("%s has only a part of its files: %w", dir, err)
		}
	}
	return nil
}
