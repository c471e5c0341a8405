package treetar

import (
	"errors"
	"fmt"
)

// maxPath is the length in bytes of a path in a tree that is read. It leaves 1 KiB of PATH_MAX for the directory below
// which an archiver such as restic reads or restores the tree.
const maxPath = 3072

// ErrTooDeep is matched by the error for a tree with a path that exceeds the limit.
var ErrTooDeep = errors.New("its directories are nested too deeply")

// checkLimits returns an error that matches ErrTooDeep if the path of a file exceeds the limit.
func (e *entry) checkLimits() error {
	if len(e.path) <= maxPath {
		return nil
	}
	return fmt.Errorf("%w: a path may have %d bytes: shorten or remove the path that begins with %.100q",
		ErrTooDeep, maxPath, e.path)
}
