package claimdata

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// Recover is recoverTree for a directory outside the pools. It leaves a volume that cannot be located to the plan.
func (s *Session) Recover(ctx context.Context, v *Volume) error {
	if v.Kind != Path {
		return nil
	}
	if at, err := s.locate(ctx, v); err == nil {
		return s.recoverTree(v, filesystem{dir: at.path})
	}
	return nil
}

// recoverTree completes or undoes the replacement of a volume's content after a crash has
// interrupted it, so that the filesystem has all of its old data or all of its new. It acts only on a
// stage that has a [stageRecord].
func (g *Gate) recoverTree(v *Volume, top filesystem) error {
	for _, r := range g.stageRecords() {
		switch {
		case r.id.Find(top.dir) != "":
			if err := g.recoverStage(v, top, r.id); err != nil {
				return err
			}
			r.release(top.dir)
		case r.stagePlace == g.stagePlaceOf(top):
			// The crash was before the stage was created, or after it was removed. With another mount point, the
			// stage might be on a disk that is missing.
			r.id.RemoveEmpty(top.dir)
			r.release(top.dir)
		}
	}
	return nil
}

func (g *Gate) recoverStage(v *Volume, top filesystem, id treetar.StageID) error {
	dir := top.dir
	mounts, err := g.mountsIn(dir)
	if err != nil {
		return err
	}
	tree := treeOf(dir, append(g.enclaves(dir, nil), mounts...))
	tree.Internal = g.trashPaths(dir)
	if id.IsCommitted(dir) {
		if tree.Only, err = id.Only(dir); err != nil {
			return err
		}
		if err := g.checkNoWriter(top, tree); err != nil {
			return err
		}
	}

	err = treetar.Recover(tree, id, func(old string) error { return g.retainInterrupted(v, top, tree.Only, old) })
	if err != nil && !errors.Is(err, treetar.ErrBusy) {
		return fmt.Errorf("complete an interrupted import or restore: %w", err)
	}
	return err
}

// checkNoWriter returns an error if completing the swap in a filesystem would move the files of a
// container. tree is what the swap moves.
func (g *Gate) checkNoWriter(top filesystem, tree treetar.Tree) error {
	dirs, err := top.hostDirs()
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		writers, err := g.writersOfPart(dir, tree.Only, tree.Foreign)
		if err != nil {
			return err
		}
		if len(writers) > 0 {
			return fmt.Errorf("an interrupted import or restore of %s cannot be completed while it is in use by %s: stop that first", dir, writers[0])
		}
	}
	return nil
}

// recoverDevice is recoverTree for a filesystem on a device. The device must be mounted to see its
// [treetar.Stage], so recoverDevice mounts it only if noteDeviceSwap was called.
func (g *Gate) recoverDevice(ctx context.Context, v *Volume, path string) error {
	if _, err := os.Lstat(g.deviceSwapFile(v)); err != nil || v.Kind == Block {
		g.setLookalike(v.Claim, "")
		return nil // no replacement has begun
	}
	filesystem, err := openFilesystem(ctx, v, path, false)
	if err != nil {
		return err
	}
	defer filesystem.close()
	if err := g.recoverTree(v, filesystem); err != nil {
		return err
	}
	found := g.lookalikeIn(filesystem)
	g.setLookalike(v.Claim, found)
	if found != "" {
		return nil // The note remains, so that the warning survives a restart.
	}
	return g.forgetDeviceSwap(v)
}

// deviceSwapFile returns the file that noteDeviceSwap writes for a volume.
func (g *Gate) deviceSwapFile(v *Volume) string {
	sum := sha256.Sum256([]byte(v.Path))
	return filepath.Join(g.cfg.Owner.StateDir, fmt.Sprintf("swapping-%x", sum[:8]))
}

// noteDeviceSwap records that the filesystem on a device may have a stage.
func (g *Gate) noteDeviceSwap(v *Volume) error {
	if err := os.MkdirAll(g.cfg.Owner.StateDir, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(g.deviceSwapFile(v), []byte(v.Path+"\n"), 0o600)
}

func (g *Gate) forgetDeviceSwap(v *Volume) error {
	if err := os.Remove(g.deviceSwapFile(v)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
