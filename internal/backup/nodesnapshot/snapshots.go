// Package nodesnapshot manages the backup files without volumes that a node writes by itself.
//
// An emptied store rotates no snapshot away. A [Writer] runs in the agent, and has one goroutine for each attempt.
package nodesnapshot

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// The name of a snapshot is snapshot-ID-TIME.tar.gz.
const (
	snapshotPrefix = "snapshot-"
	snapshotSuffix = ".tar.gz"
)

// A Snapshot is a backup that a node wrote by itself.
type Snapshot struct {
	// Index is zero if the snapshot cannot be read.
	archive.Index
	Path string
	Size int64 // bytes
	// Key is the key that encrypts the snapshot. It is "" if the snapshot is not encrypted, or cannot be
	// read.
	Key keyring.ID
	// Err is the reason why the snapshot cannot be restored, or nil.
	Err error
}

// Dir returns the directory of the node's snapshots, as of its last start.
func Dir(in *instance.Instance) string {
	last, _ := nodeconfig.LoadSaved(in) // without readable settings, the default is the best guess
	return last.Snapshots.Path(in)
}

// List reads and verifies the snapshots in the node's snapshot directory. The node's own snapshots
// come first, from the newest to the oldest. The snapshots of other and earlier nodes follow.
func List(in *instance.Instance) ([]Snapshot, error) {
	return listSnapshots(in, Dir(in))
}

func listSnapshots(in *instance.Instance, dir string) ([]Snapshot, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the snapshots: %w", err)
	}
	var own, others []Snapshot
	keyFile := archive.KeyFileOf(in.Root)
	for _, e := range entries {
		hasSnapshotName := strings.HasPrefix(e.Name(), snapshotPrefix) && strings.HasSuffix(e.Name(), snapshotSuffix)
		if !hasSnapshotName || !e.Type().IsRegular() {
			continue
		}
		s := readSnapshot(archive.Source{File: filepath.Join(dir, e.Name()), KeyFile: keyFile})
		switch {
		case s.Size == 0 && errors.Is(s.Err, fs.ErrNotExist):
			// The agent has removed the snapshot since the directory was read.
		case s.ID == in.ID:
			own = append(own, s)
		default:
			others = append(others, s)
		}
	}

	slices.SortFunc(own, func(a, b Snapshot) int {
		return cmp.Or(cmp.Compare(b.Sequence, a.Sequence), b.Created.Compare(a.Created))
	})
	slices.SortFunc(others, func(a, b Snapshot) int { return b.Created.Compare(a.Created) })
	return append(own, others...), nil
}

func readSnapshot(source archive.Source) Snapshot {
	s := Snapshot{Path: source.File}
	if info, err := os.Stat(s.Path); err == nil {
		s.Size = info.Size()
	}
	r, err := source.Open()
	if err != nil {
		s.Err = err
		return s
	}
	defer r.Close()
	s.Index = r.Index
	s.Key = r.Key
	s.Err = r.SkipFiles()
	if s.Err == nil {
		s.Err = r.Finish()
	}
	return s
}

// Newest returns the node's newest snapshot that is intact, if there is one.
func Newest(in *instance.Instance) (Snapshot, bool) {
	all, _ := List(in) // an unreadable directory offers none
	return newest(all, in.ID)
}

func newest(sorted []Snapshot, id string) (Snapshot, bool) {
	for _, s := range sorted {
		if s.ID == id && s.Err == nil {
			return s, true
		}
	}
	return Snapshot{}, false
}

// Notes returns a note that names the snapshots which an uninstall retains, if there are any.
func Notes(in *instance.Instance) []string {
	all, err := List(in)
	if err != nil {
		return []string{err.Error()}
	}
	if len(all) == 0 {
		return nil
	}
	names := make([]string, len(all))
	for i, s := range all {
		names[i] = filepath.Base(s.Path)
	}
	return []string{fmt.Sprintf("the snapshots in %s are kept, and contain keys and Secrets; remove them manually if they are no longer needed: %s",
		Dir(in), strings.Join(names, ", "))}
}

// expired returns the snapshots of the node id that may be removed: each is superseded by at least retain
// newer snapshots. sorted is in the order of Snapshots.
func expired(sorted []Snapshot, id string, retain int) []Snapshot {
	var out []Snapshot
	for i, s := range sorted {
		successors := 0
		for _, newer := range sorted[:i] {
			if newer.supersedes(s) {
				successors++
			}
		}
		if s.ID == id && successors >= retain {
			out = append(out, s)
		}
	}
	return out
}

// supersedes reports whether s can take the place of an older snapshot. For that, s must be intact, be of
// the same store, and have at least half as many objects as the older snapshot.
func (s Snapshot) supersedes(older Snapshot) bool {
	isSameStore := s.ID == older.ID && s.StoreUID == older.StoreUID
	hasMostObjects := 2*s.Objects >= older.Objects
	return s.Err == nil && isSameStore && hasMostObjects
}
