package notifier

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const stateVersion = 1

// state is the content of Config.File.
type state struct {
	Version  int               `json:"version"`
	Problems tracker           `json:"problems"`
	Queues   map[string]*queue `json:"queues"` // by queueKey
}

// queueKey identifies a URL without storing its credentials.
func queueKey(url string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(url)))[:16] }

// load returns the stored state, with exactly one queue for each URL. After an error, the state is
// empty and usable.
func load(file string, urls []string) (state, error) {
	stored, err := statefile.Load[state](file, stateVersion)

	s := state{Version: stateVersion, Problems: tracker{}, Queues: map[string]*queue{}}
	for key, e := range stored.Problems {
		if e != nil {
			s.Problems[key] = e
		}
	}
	for _, url := range urls {
		key := queueKey(url)
		s.Queues[key] = cmp.Or(stored.Queues[key], &queue{})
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
