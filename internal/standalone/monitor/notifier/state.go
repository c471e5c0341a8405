package notifier

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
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

// load returns the stored state, with exactly one queue for each URL. With an error it is empty.
func load(file string, urls []string) (state, error) {
	var stored state
	data, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(data, &stored)
	}
	if err == nil && stored.Version != stateVersion {
		err = fmt.Errorf("unknown version %d", stored.Version)
	}
	if err != nil {
		stored = state{}
	}
	s := state{Version: stateVersion, Problems: tracker{}, Queues: map[string]*queue{}}
	maps.Copy(s.Problems, stored.Problems)
	maps.DeleteFunc(s.Problems, func(_ string, e *entry) bool { return e == nil })
	for _, url := range urls {
		s.Queues[queueKey(url)] = cmp.Or(stored.Queues[queueKey(url)], &queue{})
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return s, fmt.Errorf("%s: %w", file, err)
	}
	return s, nil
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
