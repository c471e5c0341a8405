package manifestdir

import (
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A State is the latest set and the health of the directory.
type State struct {
	Set
	// LastGood is the time of the last successful scan in this run, or zero.
	LastGood time.Time
	// Failed is the reason why the directory is unreadable, and Since is when that began. Both are
	// zero while it is readable.
	Failed string
	Since  time.Time
}

// State returns the current state. It is safe for concurrent use.
func (d *Dir) State() State {
	d.shared.mu.Lock()
	defer d.shared.mu.Unlock()
	return d.shared.state
}

// sharedState is a State that Run writes and other goroutines read.
type sharedState struct {
	mu    sync.Mutex
	state State
}

// put records the result of a scan. A zero time marks a set restored from the state file.
func (s *sharedState) put(set Set, failed *manifest.Problem, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state.Set = set
	if failed == nil {
		s.state.LastGood = now
		s.state.Failed = ""
		s.state.Since = time.Time{}
		return
	}
	if s.state.Failed == "" {
		s.state.Since = now
	}
	s.state.Failed = failed.Message
}
