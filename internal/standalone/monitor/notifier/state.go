package notifier

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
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
	stored, err := read(file)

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

	if err != nil {
		return s, fmt.Errorf("%s: %w", file, err)
	}
	return s, nil
}

// read returns the content of the state file, or the zero state if the file does not exist.
func read(file string) (state, error) {
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return state{}, nil
	}
	if err != nil {
		return state{}, err
	}

	var stored state
	if err := json.Unmarshal(data, &stored); err != nil {
		return state{}, err
	}
	if stored.Version != stateVersion {
		return state{}, fmt.Errorf("unknown version %d", stored.Version)
	}
	return stored, nil
}

func (s state) store(file string) error {
	data, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(file, data, 0o600)
}
