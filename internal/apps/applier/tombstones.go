package applier

import (
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// A tombstone is what is remembered of an object whose document is missing. It contains no secret.
type tombstone struct {
	Key   manifest.Key `json:"key"`
	Since time.Time    `json:"since"`

	// Addresses are those of a deleted Service.
	Addresses *addresses `json:"addresses,omitempty"`
	// CABundles are those of a deleted webhook configuration or APIService, by field.
	CABundles map[string]string `json:"caBundles,omitempty"`
	// Job is the digest of a Job that had finished and expired.
	Job string `json:"job,omitempty"`
}

const tombstoneVersion = 1

// tombstoneFile is the on-disk form of tombstones.
type tombstoneFile struct {
	Version    int         `json:"version"`
	Tombstones []tombstone `json:"tombstones"`
}

// tombstones is a persistent set that is safe for concurrent use. An error of its file is only logged,
// because pruning must work on a full disk. If the file is lost, returning Services get new addresses, and
// the waits before deletions start again.
type tombstones struct {
	ttl time.Duration
	log *slog.Logger

	mu   sync.Mutex
	path string // "" if the set is not persisted
	all  map[manifest.Key]tombstone
	// isBatching is set during batch, and changes counts the changes since its start.
	isBatching bool
	changes    int
}

func loadTombstones(cfg Config) *tombstones {
	t := &tombstones{path: cfg.TombstoneFile, ttl: cfg.Remember, log: cfg.Log, all: map[manifest.Key]tombstone{}}
	file, err := statefile.Load[tombstoneFile](t.path, tombstoneVersion)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.log.Warn("cannot restore what is remembered of pruned objects", "file", t.path, "err", err)
	}
	if errors.Is(err, statefile.ErrNewer) {
		t.path = "" // The file must be left unchanged.
	}

	for _, stone := range file.Tombstones {
		if now := time.Now(); stone.Since.After(now) { // the clock was set back
			stone.Since = now
		}
		t.all[stone.Key] = stone
	}
	return t
}

func (t *tombstones) get(key manifest.Key) (tombstone, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	stone, ok := t.all[key]
	return stone, ok
}

// put adds or replaces a tombstone, whose time begins now.
func (t *tombstones) put(stone tombstone) {
	t.mu.Lock()
	defer t.mu.Unlock()
	stone.Since = time.Now()
	t.all[stone.Key] = stone
	t.saveLocked()
}

// start adds an empty tombstone unless there is one, and returns the time until it expires.
func (t *tombstones) start(key manifest.Key) time.Duration {
	if stone, ok := t.get(key); ok {
		return t.remaining(stone)
	}
	t.put(tombstone{Key: key})
	return t.ttl
}

func (t *tombstones) forget(key manifest.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.all[key]; ok {
		delete(t.all, key)
		t.saveLocked()
	}
}

// expire removes the expired tombstones of objects that no longer exist. It returns
// the time until the next one expires, or 0.
func (t *tombstones) expire(exists func(manifest.Key) bool) (next time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()

	before := len(t.all)
	for key, stone := range t.all {
		left := t.remaining(stone)
		if left <= 0 {
			if !exists(key) {
				delete(t.all, key)
			}
			continue
		}
		if next == 0 || left < next {
			next = left
		}
	}
	if len(t.all) < before {
		t.saveLocked()
	}
	return next
}

func (t *tombstones) remaining(stone tombstone) time.Duration { return t.ttl - time.Since(stone.Since) }

// batch runs work, which may change many tombstones. The file has all of them, so it is written only for the first change,
// and at the end.
func (t *tombstones) batch(work func()) {
	t.mu.Lock()
	t.isBatching, t.changes = true, 0
	t.mu.Unlock()

	work()

	t.mu.Lock()
	defer t.mu.Unlock()
	t.isBatching = false
	if t.changes > 1 {
		t.saveLocked()
	}
}

func (t *tombstones) saveLocked() {
	t.changes++
	if t.path == "" || (t.isBatching && t.changes > 1) {
		return
	}
	stones := slices.SortedFunc(maps.Values(t.all), func(a, b tombstone) int { return a.Since.Compare(b.Since) })
	if err := statefile.Save(t.path, tombstoneFile{Version: tombstoneVersion, Tombstones: stones}); err != nil {
		t.log.Warn("cannot save what is remembered of pruned objects", "file", t.path, "err", err)
	}
}
