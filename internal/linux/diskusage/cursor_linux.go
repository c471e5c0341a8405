package diskusage

import (
	"slices"

	"golang.org/x/sys/unix"
)

// A cursor reopens the directories that a walk has closed. It starts from the directory that it has reached last,
// which is usually near. Starting from the root each time would take quadratic time in a deep tree.
type cursor struct {
	at *directory // nil if fd is not open
	fd int
}

// moveTo makes fd a descriptor of target, which is below the root.
func (c *cursor) moveTo(target *directory) error {
	var down []*directory // from target upward
	above := target
	for from := c.at; from != nil && from != above; {
		if from.depth >= above.depth {
			from = from.parent
		} else {
			down = append(down, above)
			above = above.parent
		}
	}

	if !c.climbTo(above) {
		c.reset()
		for ; above.parent != nil; above = above.parent {
			down = append(down, above)
		}
		c.fd = above.fd // The root stays open for the whole walk.
	}
	for _, d := range slices.Backward(down) {
		fd, err := openDir(c.fd, d.name)
		c.reset()
		if err != nil {
			return err
		}
		*c = cursor{d, fd}
	}
	return nil
}

// climbTo moves up to an ancestor other than the root. It reports false if a directory on the way has been moved.
func (c *cursor) climbTo(ancestor *directory) bool {
	if c.at == nil || ancestor.parent == nil {
		return false
	}
	for c.at != ancestor {
		parent := c.at.parent
		fd, err := unix.Openat2(c.fd, "..", &unix.OpenHow{Flags: openFlags, Resolve: unix.RESOLVE_NO_XDEV})
		if err != nil {
			return false
		}
		c.reset()
		*c = cursor{parent, fd}
		var stat unix.Stat_t
		if unix.Fstat(fd, &stat) != nil || stat.Ino != parent.inode {
			return false
		}
	}
	return true
}

func (c *cursor) reset() {
	if c.at != nil {
		_ = unix.Close(c.fd) // read-only
	}
	c.at = nil
}
