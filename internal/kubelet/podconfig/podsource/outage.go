package podsource

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// An outage tracks a period in which the server is unavailable, and logs its start and end.
type outage struct {
	log *slog.Logger

	// mu guards the fields below.
	mu       sync.Mutex
	err      error     // nil outside an outage
	since    time.Time // start of the outage, if err is set
	lastGood time.Time // time of the last successful response; zero if none
}

// begin records a failed request, which starts an outage or continues it.
func (o *outage) begin(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.err == nil {
		o.since = time.Now()
		o.log.Warn("cannot read pods from the API server; existing pods keep running", "err", err)
	}
	o.err = err
}

// end records a successful response.
func (o *outage) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lastGood = time.Now()
	if o.err != nil {
		o.err = nil
		o.log.Info("API pod source recovered")
	}
}

func (o *outage) problems() []health.Problem {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.err == nil {
		return nil
	}
	return []health.Problem{{
		Code:     health.WatchFailing,
		Severity: health.Error,
		Object:   health.Object{Kind: "Pods"},
		Message:  o.messageLocked(),
		Since:    o.since,
	}}
}

func (o *outage) messageLocked() string {
	return fmt.Sprintf("cannot be read from the API: %v; existing pods keep running", o.err)
}

// fillState fills in the outage's fields of s.
func (o *outage) fillState(s *State) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s.LastGood = o.lastGood
	if o.err != nil {
		s.Failed = o.messageLocked()
		s.Since = o.since
	}
}
