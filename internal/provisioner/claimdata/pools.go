package claimdata

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// IsPool reports whether dir is the pool of a directory class.
func (g *Gate) IsPool(dir string) bool { return g.classOfPool(dir) != "" }

// Takeover lets the node use a directory or a partly written device as it is now, and erases nothing.
// For a pool, the node must be stopped; its provisioner does the same while it runs.
func (g *Gate) Takeover(dir string) error {
	if g.IsPool(dir) {
		return g.cfg.Owner.Register(dirpool.Pool(dir))
	}
	if wasPartlyWritten, err := g.endRawWrite(dir); wasPartlyWritten {
		return err
	}
	known, err := g.Disks.Takeover(dir)
	if err == nil && !known {
		return g.errNoPool(dir, ", nor a directory whose disk the node has recorded")
	}
	return err
}

// errNoPool returns the error for a directory that is not a pool. more is appended to the first clause
// of the message.
func (g *Gate) errNoPool(dir, more string) error {
	var known []string
	for _, class := range g.cfg.Classes {
		known = append(known, string(class.Pool()))
	}
	slices.Sort(known)
	return fmt.Errorf("%q is not the hostDir of a directory class%s: want one of %q", dir, more, slices.Compact(known))
}

// MovePool copies the volumes of the stopped node's pool from to the directory to, and returns the name
// of a class that uses the pool. It calls started before each volume.
func (g *Gate) MovePool(ctx context.Context, from, to string, started func(volume, claim string)) (class string, _ error) {
	class = g.classOfPool(from)
	if class == "" {
		return "", g.errNoPool(from, "")
	}
	if fspath.Within(fspath.Real(from), fspath.Real(to)) || fspath.Within(fspath.Real(to), fspath.Real(from)) {
		return "", fmt.Errorf("%s and %s overlap: choose a directory on the new disk", from, to)
	}

	pool := dirpool.Pool(from)
	if g.cfg.Owner.Check(pool) == nil {
		if err := sweep(pool); err != nil {
			return "", err
		}
	}

	report := func(name string, v *dirpool.Volume) { started(dirpool.VolumeName(name), v.Claim) }
	err := g.cfg.Owner.Move(ctx, pool, dirpool.Pool(to), g.cfg.Classes[class].Quota, report)
	if errors.Is(err, dirpool.ErrMounted) {
		return "", fmt.Errorf(`%w: stop its pods with "holdfast down"`, err)
	}
	return class, err
}

// DetachImages unmounts the image files of a node whose pods have stopped, so that their disks can be
// copied or unplugged.
func (g *Gate) DetachImages() error {
	var errs []error
	for _, class := range g.cfg.Classes {
		// Other pools are not touched, because they may be on a filesystem that hangs.
		if class.Quota == dirpool.QuotaImage {
			errs = append(errs, class.Pool().DetachAll())
		}
	}
	return errors.Join(errs...)
}

// PoolsWithData returns the node's pools that contain volumes or cannot be read.
func (g *Gate) PoolsWithData() (dirs []string) {
	for _, pool := range g.pools() {
		if errors.Is(g.cfg.Owner.Check(pool), dirpool.ErrHeld) {
			continue
		}
		if content, err := pool.Read(); err != nil || len(content.Volumes) > 0 {
			dirs = append(dirs, string(pool))
		}
	}
	return dirs
}

// CheckPurge returns an error if the default pool must not be erased, because a cluster may be using its volumes.
func (g *Gate) CheckPurge() error {
	list, err := g.readExported()
	if err != nil {
		return err
	}
	content, err := g.cfg.DefaultPool.Read()
	if err != nil {
		return err
	}

	exported := len(list.Volumes) > 0
	for _, v := range content.Volumes {
		exported = exported || v.Exported
	}
	if exported {
		return errors.New("the node has exported volumes, which a cluster may be using")
	}
	return nil
}

// Release frees the pools of a node that is being uninstalled for the next node. It retains the data
// of claims and the replaced data outside the pools, and empties the trash of the pools. It returns a note
// for all such replaced data, and for each pool that remains the node's.
func (g *Gate) Release(ctx context.Context) []string {
	notes, err := g.releaseReplaced()
	if err != nil {
		notes = append(notes, fmt.Sprintf("data that a restore has replaced may remain in %s on any disk: %v", treetar.TrashName, err))
	}
	for _, pool := range g.pools() {
		err := g.cfg.Owner.Check(pool)
		if held, ok := errors.AsType[*dirpool.HeldError](err); ok {
			notes = append(notes, held.Cause+", and was left unchanged")
			continue
		}
		if err == nil {
			err = g.release(ctx, pool)
		}
		if err != nil {
			notes = append(notes, fmt.Sprintf(`%s was not released, so the next node needs %q to use it: %v`, pool, presence.TakeoverCommand(string(pool)), err))
		}
	}
	return notes
}

// release frees one pool, and stops at the first error. If a pool were released although MarkKept has
// failed, the PersistentVolumes of an old backup could erase its volumes.
func (g *Gate) release(ctx context.Context, pool dirpool.Pool) error {
	if err := sweep(pool); err != nil {
		return err
	}
	if err := pool.MarkKept(); err != nil {
		return err
	}
	if err := pool.DetachAll(); err != nil {
		return err
	}
	if err := pool.DiscardEphemeral(); err != nil {
		return err
	}
	if err := pool.Tidy(ctx); err != nil {
		return err
	}
	return g.cfg.Owner.Release(pool)
}

// VolumeAt returns the name of the PersistentVolume whose directory in a pool is path, or "".
func VolumeAt(path string) string { return dirpool.VolumeAt(path) }
