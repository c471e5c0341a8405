package populator

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
)

// slowOpen is how long the server may take to accept a watch before that is reported.
const slowOpen = 10 * time.Second

var (
	errWatchInterrupted = errors.New("the watch of PersistentVolumes is interrupted; the provisioner retries automatically")
	errSlowOpen         = fmt.Errorf("the API server is overloaded or has not responded for more than %v", slowOpen)
)

// A watchState tracks whether the watch of PVs is live. It is safe for concurrent use.
type watchState struct {
	mu      sync.Mutex // guards the fields below
	err     error      // why the watch is interrupted; nil if it is live
	resumed time.Time  // when the last interruption ended
	opening time.Time  // when the pending request for a watch was sent; zero if there is none
}

// report records a failure of the watch or, for nil, a response of the server.
func (w *watchState) report(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil && w.err != nil {
		w.resumed = time.Now()
	}
	w.err = err
}

// problem returns why the watch delivers nothing, or nil.
func (w *watchState) problem() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	slow := !w.opening.IsZero() && time.Since(w.opening) > slowOpen
	if w.err == nil && slow {
		return errSlowOpen
	}
	return w.err
}

func (w *watchState) setOpening(t time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.opening = t
}

// liveSince returns the earliest time, at or after t, since which the watch has not been interrupted.
func (w *watchState) liveSince(t time.Time) (time.Time, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		return time.Time{}, errWatchInterrupted
	}
	if w.resumed.After(t) {
		return w.resumed, nil
	}
	return t, nil
}

// A timedSource records how long a request for a watch is pending. If the server responds with status
// 429, client-go retries the request for minutes before it returns an error.
type timedSource struct {
	listwatch.Source[*v1.PersistentVolume]
	state *watchState
}

func (s timedSource) Watch(ctx context.Context, options metav1.ListOptions) (listwatch.Events[*v1.PersistentVolume], error) {
	s.state.setOpening(time.Now())
	defer s.state.setOpening(time.Time{})
	return s.Source.Watch(ctx, options)
}
