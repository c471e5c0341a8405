package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// The name of a snapshot is snapshot-ID-TIME.tar.gz.
const (
	snapshotPrefix = "snapshot-"
	snapshotSuffix = ".tar.gz"
	// TimeLayout formats the time, in UTC, in the name of a file.
	TimeLayout = "20060102T150405Z"
)

// A Snapshot is a backup that a node wrote by itself.
type Snapshot struct {
	// Index is zero if the snapshot cannot be read.
	Index
	Path string
	Size int64 // bytes
	// Key is the key that encrypts the snapshot. It is "" if the snapshot is not encrypted, or cannot be
	// read.
	Key keyring.ID
	// Err is the reason why the snapshot cannot be restored, or nil.
	Err error
}

// SnapshotDir returns the directory of the node's snapshots, as of its last start.
func SnapshotDir(in *instance.Instance) string {
	last, _ := nodeconfig.LoadSaved(in) // without readable settings, the default is the best guess
	return last.Snapshots.Path(in)
}

// Snapshots reads and verifies the snapshots in the node's snapshot directory. The node's own snapshots
// come first, from the newest to the oldest. The snapshots of other and earlier nodes follow.
func Snapshots(in *instance.Instance) ([]Snapshot, error) {
	return listSnapshots(in, SnapshotDir(in))
}

func listSnapshots(in *instance.Instance, dir string) ([]Snapshot, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the snapshots: %w", err)
	}
	var own, others []Snapshot
	keyFile := KeyFileOf(in.Root)
	for _, e := range entries {
		hasSnapshotName := strings.HasPrefix(e.Name(), snapshotPrefix) && strings.HasSuffix(e.Name(), snapshotSuffix)
		if !hasSnapshotName || !e.Type().IsRegular() {
			continue
		}
		s := readSnapshot(Source{File: filepath.Join(dir, e.Name()), KeyFile: keyFile})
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

func readSnapshot(source Source) Snapshot {
	s := Snapshot{Path: source.File}
	if info, err := os.Stat(s.Path); err == nil {
		s.Size = info.Size()
	}
	r, err := source.open()
	if err != nil {
		s.Err = err
		return s
	}
	defer r.close()
	s.Index = r.Index
	s.Key = r.key
	s.Err = r.skipFiles()
	if s.Err == nil {
		s.Err = r.finish()
	}
	return s
}

// NewestSnapshot returns the node's newest snapshot that is intact, if there is one.
func NewestSnapshot(in *instance.Instance) (Snapshot, bool) {
	all, _ := Snapshots(in) // an unreadable directory offers none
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

// SnapshotNotes returns a note that names the snapshots which an uninstall retains, if there are any.
func SnapshotNotes(in *instance.Instance) []string {
	all, err := Snapshots(in)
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
	return []string{fmt.Sprintf("the snapshots in %s are kept, and hold keys and Secrets; remove them manually if they are no longer needed: %s",
		SnapshotDir(in), strings.Join(names, ", "))}
}

// RestoreCommand returns the shell command that restores the node from file.
func RestoreCommand(in *instance.Instance, file string) string {
	if in.Root == instance.DefaultRoot {
		return "holdfast restore " + shellword.Quote(file)
	}
	return "holdfast restore --root-dir " + shellword.Quote(in.Root) + " " + shellword.Quote(file)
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
