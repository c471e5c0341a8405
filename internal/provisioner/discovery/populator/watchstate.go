package populator

import (
	"errors"
	"sync"
	"time"
)

var errWatchInterrupted = errors.New("the watch of PersistentVolumes is interrupted; it resumes within a minute once the API server responds")

// A watchState tracks whether the watch of PVs is live. It is safe for concurrent use.
type watchState struct {
	mu          sync.Mutex // guards the fields below
	interrupted bool
	resumed     time.Time // when the last interruption ended
}

// report records a failure of the watch or, for nil, a response of the server.
func (w *watchState) report(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil && w.interrupted {
		w.resumed = time.Now()
	}
	w.interrupted = err != nil
}

// liveSince returns the earliest time, at or after t, since which the watch has not been interrupted.
func (w *watchState) liveSince(t time.Time) (time.Time, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.interrupted {
		return time.Time{}, errWatchInterrupted
	}
	if w.resumed.After(t) {
		return w.resumed, nil
	}
	return t, nil
}
