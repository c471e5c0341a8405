package notifier

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const stateVersion = 1

// state is the content of Config.File.
type state struct {
	Version  int               `json:"version"`
	Problems announcements     `json:"problems"`
	Queues   map[string]*queue `json:"queues"` // by queueKey
}

// queueKey identifies a URL without storing its credentials.
func queueKey(url string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(url)))[:16] }

// load returns the stored state, with exactly one queue for each recipient. After an error, the state is
// empty and usable.
func load(file string, urls []string) (state, error) {
	stored, err := statefile.Load[state](file, stateVersion)

	s := state{Version: stateVersion, Problems: announcements{}, Queues: map[string]*queue{}}
	maps.Copy(s.Problems, stored.Problems)
	for _, r := range Recipients(urls) {
		// Release 0.4.0 had one queue for all recipients of a URL.
		q := cmp.Or(stored.Queues[queueKey(r.URL)], stored.Queues[queueKey(r.configured)], &queue{})
		s.Queues[queueKey(r.URL)] = &queue{Events: slices.Clone(q.Events), Dropped: q.Dropped}
	}

	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	return s, err
}

func (s state) store(file string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return statefile.Save(file, s)
}
