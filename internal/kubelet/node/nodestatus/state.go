package nodestatus

import (
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// State contains what a Reporter has learned about the node. It is separate from the Reporter so that
// the components on which the Reporter depends can read it too. It is safe for concurrent use.
type State struct {
	trigger    notify.Signal // wakes the Reporter
	refreshed  notify.Signal // fires when a Refresh has completed
	described  chan struct{} // closed when LocalNode first has a result
	registered chan struct{} // closed when the Node exists in the API
	ready      chan struct{} // closed when the node is first reported ready

	mu struct {
		sync.Mutex
		runtimeState runtimeState
		node         *v1.Node      // as last read or written; never modified
		lastContact  time.Time     // when the API last responded; zero if it never has
		local        *v1.Node      // the result of describeHost; never modified
		writeErr     error         // why the last update of the Node failed
		refresh      chan struct{} // closed after the next report; nil if no Refresh is pending
	}
}

// NewState returns the State of an unregistered node whose runtime has not responded yet.
func NewState() *State {
	s := &State{
		trigger: notify.NewSignal(), refreshed: notify.NewSignal(),
		described: make(chan struct{}), registered: make(chan struct{}), ready: make(chan struct{}),
	}
	s.mu.runtimeState = runtimeState{runtimeErr: errRuntimeDown, networkErr: errNetworkUnknown}
	return s
}

// Ready returns a channel that is closed when the node is first ready, after an attempt to report
// that.
func (s *State) Ready() <-chan struct{} { return s.ready }

// Described returns a channel that is closed when LocalNode has a result. That needs no API server.
func (s *State) Described() <-chan struct{} { return s.described }

// Registered returns a channel that is closed when the Node exists in the API, ready or not. From
// then on, Node does not return nil.
func (s *State) Registered() <-chan struct{} { return s.registered }

// RuntimeErr returns why the runtime cannot run pods, or nil.
func (s *State) RuntimeErr() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.runtimeState.runtimeErr
}

// NetworkErr returns why pods outside the host network cannot start, or nil.
func (s *State) NetworkErr() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.runtimeState.networkErr
}

// WriteErr returns why the last update of the Node failed although the Node could be read, or nil.
func (s *State) WriteErr() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.writeErr
}

// Node returns the Node as last seen in the API, or nil before registration. Its capacity and
// allocatable resources are the host's, even if those are not reported yet. The caller must not
// modify it.
func (s *State) Node() *v1.Node {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.node
}

// LocalNode returns the Node as the host described it before registration, or nil. It has the addresses,
// resources and runtime handlers, but nothing that other clients write. The caller must not modify it.
func (s *State) LocalNode() *v1.Node {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.local
}

// LastContact returns when the API last responded about the Node, or the zero time. It advances
// every few seconds while the API is reachable.
func (s *State) LastContact() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.lastContact
}

// Trigger requests an immediate poll and report. It never blocks.
func (s *State) Trigger() { s.trigger.Notify() }

// Refresh requests that the Node be read from the API again. It never blocks. The returned channel
// is closed once a read that began after the call has succeeded or failed. Before registration
// there is no Node to read, and the channel is closed at once.
func (s *State) Refresh() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.node == nil {
		done := make(chan struct{})
		close(done)
		return done
	}
	if s.mu.refresh == nil {
		s.mu.refresh = make(chan struct{})
	}
	s.Trigger()
	return s.mu.refresh
}

// Refreshed signals, to one receiver, that a channel returned by Refresh was closed.
func (s *State) Refreshed() <-chan struct{} { return s.refreshed }

// beginRefresh reports whether calls to Refresh are pending, and returns a function that completes
// them.
func (s *State) beginRefresh() (pending bool, complete func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	done := s.mu.refresh
	s.mu.refresh = nil
	return done != nil, func() {
		if done != nil {
			close(done)
			s.refreshed.Notify()
		}
	}
}
