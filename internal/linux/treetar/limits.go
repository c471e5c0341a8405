package treetar

import (
	"errors"
	"fmt"
)

// The limits of a tree that is read. Each file is stored with its whole path, so without them the memory and the
// output for a chain of directories would grow with the square of its length.
const (
	// maxDepth is the number of names in a path.
	maxDepth = 1000
	// maxPath is the length of a path in bytes. It leaves 1 KiB of PATH_MAX for the directory below which
	// an archiver such as restic reads or restores the tree.
	maxPath = 3072
)

// ErrTooDeep is matched by the error for a tree with a path that exceeds the limits.
var ErrTooDeep = errors.New("its directories are nested too deeply")

// checkLimits returns an error that matches ErrTooDeep if the path of a file exceeds the limits.
func (e *entry) checkLimits() error {
	if e.depth <= maxDepth && len(e.path) <= maxPath {
		return nil
	}
	return fmt.Errorf("%w: a path may have %d levels and %d bytes: shorten or remove the path that begins with %.100q",
		ErrTooDeep, maxDepth, maxPath, e.path)
}
