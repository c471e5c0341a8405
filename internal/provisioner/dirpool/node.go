package dirpool

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// A Node is the owner of pools. Two files tie a pool to its node. The marker in the pool names the
// node, which locks out a copy of the node. The registration in StateDir names the pool's
// filesystem, which distinguishes a new pool from a pool whose disk is not mounted.
type Node struct {
	// ID differs between a node and a copy of it.
	ID string
	// StateDir contains the registrations. If it is empty, no pool is registered.
	StateDir string
	// Root, if set, is the node's root directory. A pool in it is the node's, whatever its marker says.
	Root string
	// New indicates that the node never ran 0.2.0, which wrote no markers. Volumes in a pool without a
	// marker then belong to another node.
	New bool
	// Predecessors are the IDs of nodes that this one replaces. Their pools are the node's.
	Predecessors []string
}

// ErrHeld is matched by the error for a pool that the node must not use.
var ErrHeld = errors.New("the pool is held")

// A HeldError says why a pool is held.
type HeldError struct {
	Cause string
	// Remedy is the way out other than taking the pool over.
	Remedy shellword.Remedy
}

func (e *HeldError) Error() string { return e.Cause + ": " + string(e.Remedy) }

// Is matches ErrHeld.
func (*HeldError) Is(target error) bool { return target == ErrHeld }

// A marker is the content of a pool's markerFile.
type marker struct {
	Version int    `json:"version"`
	ID      string `json:"id"`
	// Node is empty after the node was uninstalled.
	Node string `json:"node"`
	// MovedTo is set in the source of a move from its start, and MovingFrom in the target until its end.
	MovedTo    Pool `json:"movedTo,omitempty"`
	MovingFrom Pool `json:"movingFrom,omitempty"`
}

// A registration is what a node knows about the pool at a path.
type registration struct {
	Version int    `json:"version"`
	Path    Pool   `json:"path"`
	ID      string `json:"id"`
	Node    string `json:"node"`
	// Filesystem is from [Node.filesystem].
	Filesystem string `json:"filesystem"`
	// Former are the filesystems that the pool was copied from. They may still have an outdated copy.
	Former []string `json:"former,omitempty"`
}

func (p Pool) markerFile() string { return filepath.Join(string(p), ".pool.json") }

func (n Node) registrationFile(p Pool) string {
	sum := sha256.Sum256([]byte(p))
	return filepath.Join(n.StateDir, "pools", fmt.Sprintf("%x.json", sum[:8]))
}

// loadOptional reads a file of this package into value. A missing file yields the zero value.
func loadOptional[T any](path string, value *T) (err error) {
	*value, err = statefile.Load[T](path, recordVersion)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// filesystem returns the name of a pool's filesystem. The filesystem of StateDir gets a fixed name,
// so that the pool and StateDir can be moved to another disk together.
func (n Node) filesystem(p Pool) (string, error) {
	name, err := diskprobe.FilesystemName(string(p))
	if own, errOwn := diskprobe.FilesystemName(n.StateDir); errOwn == nil && own == name {
		return "the node's own", err
	}
	return name, err
}

// ownership is what the files say about one pool.
type ownership struct {
	marker       marker
	registration registration
	filesystem   string
}

// read reads the marker, the filesystem's name and the registration of a pool. The three are
// independent: after an error, the result still has those that could be read.
func (n Node) read(p Pool) (o ownership, err error) {
	err = loadOptional(p.markerFile(), &o.marker)
	if n.StateDir == "" {
		return o, err
	}
	var errFilesystem error
	o.filesystem, errFilesystem = n.filesystem(p)
	errRegistration := loadOptional(n.registrationFile(p), &o.registration)
	return o, errors.Join(err, errFilesystem, errRegistration)
}

// Check returns an error unless the node may use the pool. It writes nothing.
func (n Node) Check(p Pool) error {
	o, err := n.read(p)
	if err != nil {
		return err
	}
	held := func(remedy shellword.Remedy, format string, args ...any) error {
		return &HeldError{Cause: string(p) + " " + fmt.Sprintf(format, args...), Remedy: remedy}
	}
	m := o.marker
	reg := o.registration
	marked := m.ID != ""
	registered := reg.ID != ""
	inRoot := fspath.Within(string(p), n.Root)
	onOtherFilesystem := registered && o.filesystem != reg.Filesystem
	// The marker of an uninstalled node's pool names no node.
	owners := append([]string{"", n.ID, reg.Node}, n.Predecessors...)
	namesOtherNode := marked && !slices.Contains(owners, m.Node)
	isUnknown := !marked && !registered

	switch {
	case m.MovedTo != "":
		return held("set the hostDir of its class to that directory", "was moved to %s", m.MovedTo)
	case m.MovingFrom != "":
		return held("stop the node and repeat the move", "is an incomplete copy of %s", m.MovingFrom)
	case namesOtherNode && !inRoot:
		return held("give its class another hostDir", "belongs to the node %s", m.Node)
	case isUnknown && !inRoot && n.New && p.hasUnkeptVolume():
		return held("give its class another hostDir", "belongs to a node that runs Holdfast 0.2.0 or older")
	case onOtherFilesystem && m.ID != reg.ID:
		return held("mount its disk", "is not on its filesystem (%s)", reg.Filesystem)
	case onOtherFilesystem && slices.Contains(reg.Former, o.filesystem):
		return held("mount its disk", "is an outdated copy: the pool has moved to another filesystem (%s)", reg.Filesystem)
	}
	return nil
}

// Owner returns the ID of the node that the pool's marker names, or "" if that is unknown.
func (p Pool) Owner() string {
	var m marker
	_ = loadOptional(p.markerFile(), &m) // Check reports a damaged marker
	return m.Node
}

// Register records that the pool, which it creates if necessary, is the node's and where it is now.
// It overrides every objection of Check, and writes only the files that have changed.
func (n Node) Register(p Pool) error {
	o, _ := n.read(p) // a damaged file is replaced
	return n.write(p, o, n.ID)
}

// write names owner in the pool's marker, and updates the registration. o is their present content.
func (n Node) write(p Pool, o ownership, owner string) error {
	m := marker{Version: recordVersion, ID: cmp.Or(o.marker.ID, rand.Text()), Node: owner}
	if m != o.marker {
		if err := p.mark(m); err != nil {
			return err
		}
	}
	if n.StateDir == "" {
		return nil
	}

	next := registration{Version: recordVersion, Path: p, ID: m.ID, Node: n.ID, Filesystem: o.filesystem}
	for _, former := range append(slices.Clone(o.registration.Former), o.registration.Filesystem) {
		if o.registration.ID == m.ID && former != o.filesystem {
			next.Former = append(next.Former, former)
		}
	}

	if reflect.DeepEqual(next, o.registration) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(n.registrationFile(p)), 0o700); err != nil {
		return err
	}
	return statefile.Save(n.registrationFile(p), next)
}

// mark writes the pool's marker, and creates the pool if necessary.
func (p Pool) mark(m marker) error {
	if err := os.MkdirAll(string(p), 0o700); err != nil {
		return err
	}
	return statefile.Save(p.markerFile(), m)
}

// Release lets the next node use a pool that has passed Check. The registration remains as long as
// the pool has volumes, so that a reinstalled node waits for the pool's disk.
func (n Node) Release(p Pool) error {
	names, _, err := list(string(p))
	if err != nil {
		return err
	}
	if len(names) > 0 {
		o, err := n.read(p)
		if err != nil {
			return err
		}
		return n.write(p, o, "")
	}

	for _, file := range []string{p.markerFile(), n.registrationFile(p)} {
		if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	_ = os.Remove(filepath.Dir(n.registrationFile(p))) // fails if other pools are registered
	return nil
}
