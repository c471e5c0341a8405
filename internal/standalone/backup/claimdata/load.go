package claimdata

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig/diskconfig"
)

// ErrHasData is returned instead of replacing data without being asked to.
var ErrHasData = errors.New("the claim has data: give --overwrite to delete and replace it")

// Load replaces the data of a volume by the content of a stream, of about total bytes. The caller
// has an exclusive Hold. A filesystem retains its old data until the new is complete.
func (n *Node) Load(ctx context.Context, v *Volume, from treetar.Stream, total int64, overwrite bool) error {
	if (v.Kind == Disk || v.Kind == Block) && !n.Running {
		// After a restore, the disk may hold the data of a claim that is newer than the store.
		return errors.New(`only a running node can confirm that the disk is this claim's: start it with "holdfast up --detach"`)
	}
	path, err := n.locate(ctx, v)
	if err != nil {
		return err
	}
	if v.Kind == Block {
		return n.loadDevice(ctx, v, path, from, overwrite)
	}
	return withFilesystem(ctx, v, path, true, func(dir string) error {
		if empty, err := treetar.IsEmpty(dir); err != nil {
			return err
		} else if !empty && !overwrite {
			return ErrHasData
		}
		n.Progress.Begin(v.Claim, total)
		return n.replace(ctx, dir, from)
	})
}

func (n *Node) replace(ctx context.Context, dir string, from treetar.Stream) error {
	stage, err := treetar.Stage(dir)
	if err != nil {
		return err
	}
	err = n.extract(ctx, from, stage)
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		err = fmt.Errorf("%w (the volume must hold its old and its new data at once: expand the claim, or use a new one)", err)
	}
	if err = cmp.Or(err, context.Cause(ctx)); err != nil {
		return errors.Join(fmt.Errorf("%w; the volume is unchanged", err), treetar.Discard(dir))
	}
	return treetar.Commit(dir)
}

// extract writes a stream into an empty directory, and reports the attributes that were dropped.
func (n *Node) extract(ctx context.Context, from treetar.Stream, dir string) error {
	warnings, err := treetar.Extract(ctx, from, dir, n.Progress.Add)
	for _, warning := range warnings {
		n.Progress.Step("warning: " + warning)
	}
	return err
}

// CanRestore reports whether Restore can put a volume of a backup back. A disk must first be bound
// by the running node, and a path would be shared with the original of a copy.
func CanRestore(v *Volume, isCopy bool) bool {
	return v.Kind == Directory && v.Record != nil || v.Kind == Path && !isCopy
}

// HasData reports whether the place to which Restore would write a volume holds data.
func (n *Node) HasData(ctx context.Context, v *Volume) (bool, error) {
	if _, err := os.Stat(v.Path); v.Kind == Path && errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	dir, err := n.locate(ctx, v)
	if errors.Is(err, errMissing) {
		pool, _, err := n.destination(v)
		if err != nil {
			return false, err
		}
		return false, n.Config.PoolNode(n.Instance).Check(pool)
	}
	if err != nil {
		return false, err
	}
	empty, err := treetar.IsEmpty(dir)
	return !empty, err
}

// Restore puts a volume of a backup back on a stopped node, replacing any data. A Directory that
// does not exist is created in the pool of its class.
func (n *Node) Restore(ctx context.Context, v *Volume, from treetar.Stream) error {
	n.Progress.Begin(v.Claim, v.Bytes)
	if v.Kind == Path {
		if err := os.MkdirAll(v.Path, 0o755); err != nil {
			return err
		}
	}
	dir, err := n.locate(ctx, v)
	switch {
	case errors.Is(err, errMissing):
		return n.createDirectory(ctx, v, from)
	case err != nil:
		return err
	case v.Kind == Directory:
		return n.replaceDirectory(ctx, v, dir, from)
	default:
		return n.replace(ctx, dir, from)
	}
}

// replaceDirectory also replaces the record, which may say that the claim was deleted since the
// backup. The provisioner would then hold the volume.
func (n *Node) replaceDirectory(ctx context.Context, v *Volume, dir string, from treetar.Stream) error {
	pool, err := n.poolOf(v)
	if err != nil {
		return err
	}
	current, err := pool.Record(v.dirName())
	if err != nil {
		return err
	}
	if current.Claim != v.Record.Claim {
		return fmt.Errorf("its volume has since been given to claim %s: use --keep-volumes", current.Claim)
	}
	if err := n.replace(ctx, dir, from); err != nil {
		return err
	}
	record := *v.Record
	record.Bytes, record.Limit, record.Project = current.Bytes, current.Limit, current.Project
	return pool.Update(v.dirName(), record)
}

func (n *Node) createDirectory(ctx context.Context, v *Volume, from treetar.Stream) error {
	pool, quota, err := n.destination(v)
	if err != nil {
		return err
	}
	if err := n.Config.PoolNode(n.Instance).Register(pool); err != nil {
		return err
	}
	n.attached = append(n.attached, pool)
	return pool.Import(ctx, v.dirName(), *v.Record, quota, func(dir string) error {
		return n.extract(ctx, from, dir)
	})
}

// destination returns the pool of a Directory's class or, if that no longer exists, the default one.
func (n *Node) destination(v *Volume) (dirpool.Pool, dirpool.Quota, error) {
	settings, err := n.Config.DiskSettings()
	if err != nil {
		return "", "", err
	}
	want, found := ptr.Deref(v.Spec.StorageClassName, ""), settings.DirectoryClassMap[diskconfig.BuiltIn]
	for name, class := range settings.DirectoryClassMap {
		if name == want || slices.Contains(class.Aliases, want) {
			found = class
		}
	}
	return found.Pool(), found.Quota, nil
}
