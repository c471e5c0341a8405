package nodestatus

import (
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// State holds what a Reporter has learned about the node. It is separate from the Reporter so that
// the components on which the Reporter depends can read it too. It is safe for concurrent use.
type State struct {
	trigger    notify.Signal // wakes the Reporter
	registered chan struct{} // closed when the Node exists in the API
	ready      chan struct{} // closed when the node is first reported ready

	mu struct {
		sync.Mutex
		runtimeState runtimeState
		node         *v1.Node         // as last read or written; never modified
		lastContact  time.Time        // of the API's last response; zero if there was none
		found        []v1.NodeAddress // the addresses last found
	}
}

// NewState returns the State of an unregistered node whose runtime has not responded yet.
func NewState() *State {
	s := &State{trigger: notify.NewSignal(), registered: make(chan struct{}), ready: make(chan struct{})}
	s.mu.runtimeState = runtimeState{runtimeErr: errRuntimeDown, networkErr: errNetworkUnknown}
	return s
}

// Ready returns a channel that is closed when the node is first reported ready.
func (s *State) Ready() <-chan struct{} { return s.ready }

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

// Node returns the Node as last seen in the API, or nil before registration. The caller must not
// modify it.
func (s *State) Node() *v1.Node {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.node
}

// HostIPs returns the node addresses that pods see, primary first. They come from the API's Node
// or, before registration, from local discovery. The result is empty until either is available.
func (s *State) HostIPs() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.node != nil {
		if ips := HostIPs(s.mu.node.Status.Addresses); ips != nil {
			return ips
		}
	}
	return HostIPs(s.mu.found)
}

// LastContact returns when the API last responded about the Node, or the zero time. The Reporter
// queries it every few seconds.
func (s *State) LastContact() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.lastContact
}

// Trigger requests an immediate poll and report. It never blocks.
func (s *State) Trigger() { s.trigger.Notify() }
