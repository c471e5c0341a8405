package restic

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// Each start of restic derives the repository's key, which takes half a second of CPU by design. If the
// repository is a directory, the names of its files often show that a start would find nothing new.

// readDirTimeout is how long a disk may take to list a directory. After that restic is started, which is
// killed if it stalls.
const readDirTimeout = 5 * time.Second

// fileIDs returns the IDs of the repository's "locks" or "snapshots". ok is false if only restic can list them.
func (c *Client) fileIDs(ctx context.Context, kind string) (ids []string, ok bool) {
	if c.cfg.Dir == "" {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, readDirTimeout)
	defer cancel()

	entries, err := fscall.Await(ctx, func() ([]os.DirEntry, error) { return os.ReadDir(filepath.Join(c.cfg.Dir, kind)) })
	for _, e := range entries {
		ids = append(ids, e.Name())
	}
	return ids, err == nil
}

// knownSnapshots are the snapshots that a client has listed or stored. The ID of a snapshot is the hash of its
// file, so an entry is never outdated.
type knownSnapshots struct {
	mu   sync.Mutex // guards byID
	byID map[string]Snapshot
}

func (k *knownSnapshots) add(snapshots ...Snapshot) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.byID == nil {
		k.byID = map[string]Snapshot{}
	}
	for _, s := range snapshots {
		k.byID[s.ID] = s
	}
}

// lookUp returns the snapshots with the IDs, the oldest first, if all of them are known. Before the first call of
// add it always fails, so that restic checks the password of an empty repository too.
func (k *knownSnapshots) lookUp(ids []string) (snapshots []Snapshot, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, id := range ids {
		s, ok := k.byID[id]
		if !ok {
			return nil, false
		}
		snapshots = append(snapshots, s)
	}
	slices.SortFunc(snapshots, func(a, b Snapshot) int { return a.Time.Compare(b.Time) })
	return snapshots, k.byID != nil
}
