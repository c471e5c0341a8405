package claimdata

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// Export writes the data of a surveyed volume to w, under the name top, as of one instant. It uses
// the first of these that works:
//
//  1. a btrfs snapshot, which pods do not notice;
//  2. a reflinked copy, for which they are frozen;
//  3. the volume itself, with the pods frozen until all of it is written.
//
// The first two need a place on the volume's filesystem but outside the volume, which only a pool has.
func (n *Node) Export(ctx context.Context, v *Volume, w *treetar.Writer, top string) (err error) {
	path, err := n.locate(ctx, v)
	if err != nil {
		return err
	}
	if n.Running && v.Kind == Directory {
		s, errScratch := n.newScratch(ctx, v)
		if errScratch == nil { // a full disk has no room for it, and can be read nevertheless
			defer func() { err = errors.Join(err, s.remove()) }()
			copied, err := n.copyVolume(ctx, v, path, s)
			if err != nil {
				return err
			}
			if copied {
				n.Progress.Begin(v.Claim, v.Bytes)
				return w.WriteTree(ctx, s.data(), top)
			}
		}
	}
	return n.whileFrozen(ctx, v, "until it is read", func(ctx context.Context) error {
		if v.Kind == Block {
			return n.writeDevice(ctx, v, path, w, top)
		}
		return withFilesystem(ctx, v, path, false, func(dir string) error {
			n.Progress.Begin(v.Claim, v.Bytes)
			return w.WriteTree(ctx, dir, top)
		})
	})
}

// copyVolume makes a copy of the volume at path in s, if its filesystem can do so without copying data.
func (n *Node) copyVolume(ctx context.Context, v *Volume, path string, s *scratch) (copied bool, _ error) {
	if !v.subvolumes && s.snapshot(path) == nil {
		n.Progress.Step(v.Claim + ": reading a btrfs snapshot; its pods keep running")
		return true, nil
	}
	if !s.canClone(path) {
		return false, nil
	}
	if err := s.flush(); err != nil { // or the clone would write the dirty pages while the pods are frozen
		return false, err
	}
	var errClone error
	err := n.whileFrozen(ctx, v, "for a reflink copy", func(ctx context.Context) error {
		if errClone = os.Mkdir(s.data(), 0o700); errClone == nil {
			errClone = treetar.Clone(ctx, path, s.data())
		}
		return ctx.Err()
	})
	if err == nil && errClone != nil { // such as a file with the attribute nodatacow, or a full disk
		n.Progress.Step(fmt.Sprintf("%s: no reflink copy is possible: %v", v.Claim, errClone))
		return false, os.RemoveAll(s.data())
	}
	return err == nil, err
}

// whileFrozen runs use while no pod writes to the volume, and announces the freeze with its purpose.
func (n *Node) whileFrozen(ctx context.Context, v *Volume, purpose string, use func(context.Context) error) error {
	var since time.Time
	err := n.Hold(ctx, v.Claim, false, func(ctx context.Context, frozen []string) error {
		if len(frozen) == 0 {
			n.Progress.Step(v.Claim + ": reading; no pod uses it")
		} else {
			since = time.Now()
			n.Progress.Step(fmt.Sprintf("%s: its pods are frozen %s: %s", v.Claim, purpose, strings.Join(frozen, ", ")))
		}
		return use(ctx)
	})
	if err == nil && !since.IsZero() {
		n.Progress.Step(fmt.Sprintf("%s: its pods were thawed after %v", v.Claim, time.Since(since).Round(time.Millisecond)))
	}
	return err
}
