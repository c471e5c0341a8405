package teardown

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// CheckPurge returns an error if Purge would erase data that a cluster may use. It changes
// nothing, so it can run before the node is stopped.
func CheckPurge(in *instance.Instance) error {
	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}
	return last.Gate(in).CheckPurge()
}

// Purge erases the entries of a stopped node's root directory that Uninstall retains. Call CheckPurge
// first, and Uninstall afterwards: Uninstall removes the node's identity, without which an interrupted
// purge cannot be repeated.
//
// Only the entries of the node's layout are erased, because the root directory may have other files.
func Purge(in *instance.Instance, step func(string)) error {
	paths, err := instance.PurgedPaths(in.Root)
	if err != nil {
		return err
	}

	var errs []error
	for _, path := range paths {
		step("erasing " + path)
		errs = append(errs, filetree.Remove(path))
	}
	err = errors.Join(errs...)
	if errors.Is(err, filetree.ErrMounted) {
		return fmt.Errorf("%w (the node is stopped: unmount it and repeat the command, or omit --purge)", err)
	}
	return err
}

// PurgeWithoutNode removes a root directory that has no node, if it is empty. It erases no file, because
// only a node's identity shows that a directory such as "images" is Holdfast's. It returns an error if the
// next node there would not start empty.
func PurgeWithoutNode(root string) error {
	root, err := filepath.Abs(root)
	if err != nil {
		return err
	}
	paths, err := instance.PurgedPaths(root)
	if err != nil {
		return err
	}
	if len(paths) > 0 {
		advice := "if these are left from a node, remove them manually: " + strings.Join(paths, ", ")
		records := (&instance.Instance{Root: root}).DiskRecordsDir()
		if _, err := os.Lstat(records); err == nil {
			advice += "; keep " + records + ", as a purge does, because it tells the next node which disks contain data"
		}
		return fmt.Errorf("%s has no node, so --purge erases nothing there; %s", root, advice)
	}

	err = unix.Rmdir(root)
	isInUse := errors.Is(err, unix.ENOTEMPTY) || errors.Is(err, unix.EBUSY) || errors.Is(err, unix.ENOTDIR) // other files, a mount point, a symlink
	if err != nil && !isInUse && !errors.Is(err, fs.ErrNotExist) {
		return &fs.PathError{Op: "remove", Path: root, Err: err}
	}
	return nil
}
