// Package undolog records which data restores and imports have replaced, and where that data is retained.
//
// The log is one file. Commands and the agent may update it at the same time. The package touches no volume.
package undolog

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const (
	fileName = "replaced.json"
	version  = 1
)

// A State is the progress of an Entry. Each state but Replaced is recorded before its step begins.
//
//	Pending -> Replaced -> Undoing
type State string

// The states.
const (
	// Pending means that the volume has been replaced if its former data is in the trash.
	Pending  State = "pending"
	Replaced State = "replaced"
	// Undoing means that the volume has its former data again if that data has left the trash.
	Undoing State = "undoing"
)

// An Entry describes one replacement of the data of a volume.
type Entry struct {
	// ID is the time of the replacement in Unix nanoseconds. It increases even if the clock is set back.
	ID int64 `json:"id"`
	// Restore is the same for the entries that are undone together. It is 0 for data that no undo brings back.
	Restore int64 `json:"restore,omitempty"`
	State   State `json:"state"`

	// Claim is NAMESPACE/NAME, or the path of a host directory or, with IsFile, of a single file.
	Claim    string `json:"claim"`
	ClaimUID string `json:"claimUID,omitempty"`
	IsFile   bool   `json:"file,omitempty"`
	// Application is set if the restore was that of one application.
	Application string `json:"application,omitempty"`
	// Path is the volume's directory or device, without symlinks.
	Path string `json:"path"`
	// Only, if not empty, lists the only paths inside the volume that were replaced.
	Only []string `json:"only,omitempty"`
	// Unchanged lists the paths inside the volume that were not replaced.
	Unchanged []string `json:"unchanged,omitempty"`
	// WasEmpty indicates that the volume had no data to retain.
	WasEmpty bool `json:"wasEmpty,omitempty"`

	// Pool is the pool whose trash receives the former data. Otherwise Top is the top directory of the
	// filesystem whose trash does. If neither is set, or can be used, the trash is inside the volume.
	Pool string `json:"pool,omitempty"`
	Top  string `json:"top,omitempty"`
	// Volume starts the name of the data in the trash.
	Volume string `json:"volume"`
	// Bytes is the size of the claim.
	Bytes int64 `json:"bytes,omitempty"`
	// Whole indicates that the volume was replaced along with its quota or image file.
	Whole bool `json:"whole,omitempty"`

	// Digest summarizes the former data as it went to the trash. It is empty for a whole volume, which no pod
	// can reach, and if the data could not be listed.
	Digest string `json:"digest,omitempty"`

	// Period is how long the former data is retained. It is 0 if the data is erased.
	Period time.Duration `json:"period"`
	// Age is how long the node has run since the replacement.
	Age time.Duration `json:"age,omitempty"`
}

// Name returns the name of the former data in a trash.
func (e Entry) Name() string { return fmt.Sprintf("%s-replaced-%d", e.Volume, e.ID) }

// Time returns the time of the replacement.
func (e Entry) Time() time.Time { return time.Unix(0, e.ID) }

// Entries are sorted by ID.
type Entries []Entry

// NextID returns the ID for a new entry.
func (all Entries) NextID(now time.Time) int64 {
	if len(all) == 0 {
		return now.UnixNano()
	}
	return max(now.UnixNano(), all[len(all)-1].ID+1)
}

// Filter returns the entries that match.
func (all Entries) Filter(match func(Entry) bool) Entries {
	return slices.DeleteFunc(slices.Clone(all), func(e Entry) bool { return !match(e) })
}

// Has reports whether there is an entry with that ID.
func (all Entries) Has(id int64) bool {
	return slices.ContainsFunc(all, func(e Entry) bool { return e.ID == id })
}

// Claims returns the claims of the entries, each once.
func (all Entries) Claims() (claims []string) {
	for _, e := range all {
		if !slices.Contains(claims, e.Claim) {
			claims = append(claims, e.Claim)
		}
	}
	return claims
}

// InErasureOrder returns the entries in the order in which their data makes room. The data that an undo has
// replaced is first, because it came from a backup. The rest follows, the oldest data first.
func (all Entries) InErasureOrder() Entries {
	return slices.Concat(
		all.Filter(func(e Entry) bool { return e.Restore == 0 }),
		all.Filter(func(e Entry) bool { return e.Restore != 0 }),
	)
}

// LastRestore returns the entries that the selected claims have in the last restore of any of them.
func (all Entries) LastRestore(selected func(claim string) bool) Entries {
	candidates := all.Filter(func(e Entry) bool { return e.Restore != 0 && selected(e.Claim) })
	return candidates.Filter(func(e Entry) bool { return e.Restore == candidates[len(candidates)-1].Restore })
}

// Interrupted returns the last restore of the claims if it has not finished, and otherwise 0.
func (all Entries) Interrupted(claims []string) int64 {
	newest := map[string]Entry{}
	for _, e := range all.LastRestore(func(claim string) bool { return slices.Contains(claims, claim) }) {
		newest[e.Claim] = e
	}
	for _, e := range newest {
		if e.State == Pending {
			return e.Restore
		}
	}
	return 0
}

// Prune drops the entries that have no data. An entry remains while its own restore or an earlier restore has
// data, so that an undo neither covers a part of a restore nor passes over a restore unnoticed.
func (all Entries) Prune() Entries {
	return all.Filter(func(e Entry) bool {
		return e.Period > 0 || slices.ContainsFunc(all, func(other Entry) bool {
			return other.Period > 0 && other.Restore != 0 && other.Restore <= e.Restore
		})
	})
}

// A Log is the directory of the log's file.
type Log string

type content struct {
	Version int           `json:"version"`
	Entries []storedEntry `json:"entries"`
}

// A storedEntry with Only has its Restore in PartOf. A release that does not know Only would undo the entry by replacing
// the whole volume. It now finds data that no undo brings back, and merely lets that data expire.
type storedEntry struct {
	Entry
	PartOf int64 `json:"partOf,omitempty"`
}

func encode(entries Entries) content {
	c := content{Version: version}
	for _, e := range entries {
		stored := storedEntry{Entry: e}
		if len(e.Only) > 0 {
			stored.Restore, stored.PartOf = 0, e.Restore
		}
		c.Entries = append(c.Entries, stored)
	}
	return c
}

func (c content) decode() (entries Entries) {
	for _, stored := range c.Entries {
		stored.Restore = cmp.Or(stored.Restore, stored.PartOf)
		entries = append(entries, stored.Entry)
	}
	return entries
}

func (l Log) file() string { return filepath.Join(string(l), fileName) }

// Read returns all entries.
func (l Log) Read() (Entries, error) {
	c, err := statefile.Load[content](l.file(), version)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return c.decode(), err
}

// Update replaces the entries by the result of change, atomically and durably.
func (l Log) Update(change func(Entries) Entries) error {
	if err := os.MkdirAll(string(l), 0o700); err != nil {
		return err
	}
	dir, err := os.Open(string(l))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil {
		return &fs.PathError{Op: "lock", Path: string(l), Err: err}
	}
	defer unix.Flock(int(dir.Fd()), unix.LOCK_UN) //nolint:errcheck // closing releases it too

	entries, err := l.Read()
	if err != nil {
		return err
	}
	entries = change(entries)
	if len(entries) == 0 {
		return filetree.Remove(l.file())
	}
	return statefile.Save(l.file(), encode(entries))
}

// SetState updates the state of one entry.
func (l Log) SetState(id int64, state State) error {
	return l.Edit(id, func(e *Entry) { e.State = state })
}

// Edit updates one entry.
func (l Log) Edit(id int64, edit func(*Entry)) error {
	return l.Update(func(all Entries) Entries {
		for i := range all {
			if all[i].ID == id {
				edit(&all[i])
			}
		}
		return all
	})
}
