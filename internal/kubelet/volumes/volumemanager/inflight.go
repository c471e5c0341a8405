package volumemanager

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// stuckAfter is how long an operation runs without progress before it is reported as a problem. Most such
// operations are blocked on an unresponsive disk or server.
const stuckAfter = 10 * time.Second

// operation describes an operation in flight.
type operation struct {
	what  string    // such as `set up volume "data"`
	since time.Time // its start, or its last progress
}

// A stuckError reports an operation that has made no progress for too long.
type stuckError struct{ operation }

func (e *stuckError) Error() string {
	return e.what + ": operation is taking long: the underlying disk or server may be unresponsive"
}

// A binding is a subPath bind mount in progress. All requests for the same subPath share one
// attempt, since further attempts would only hang too.
type binding struct {
	spec    podvolumes.SubPath
	since   time.Time
	started bool
	done    chan struct{} // closed once path and err are set
	path    string
	err     error
}

func describeSubPath(s podvolumes.SubPath) string {
	return fmt.Sprintf("subPath %q of %s", s.Path, podvolumes.Describe(s.Volume))
}

// bindSubPath creates the bind mount of p and wakes the callers that wait for it.
func (m *Manager) bindSubPath(ctx context.Context, st *podState, p *binding) {
	path, err := m.cfg.SubPaths.BindSubPath(ctx, p.spec)
	m.mu.Lock()
	defer m.mu.Unlock()
	p.path = path
	p.err = err
	delete(st.bindings, p.spec)
	close(p.done)
	m.wake.Notify() // the pod's unmount may be waiting for the binding
}

// beginOperation records an operation of a pod as in flight, until endOperation.
func (m *Manager) beginOperation(st *podState, what string) *operation {
	m.mu.Lock()
	defer m.mu.Unlock()
	running := &operation{what, time.Now()}
	st.operations = append(st.operations, running)
	return running
}

func (m *Manager) endOperation(st *podState, finished *operation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	st.operations = slices.DeleteFunc(st.operations, func(o *operation) bool { return o == finished })
}

// recordProgress records that an operation has advanced.
func (m *Manager) recordProgress(running *operation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	running.since = time.Now()
}

// inFlightLocked returns the operations in flight for a pod.
func (st *podState) inFlightLocked() []operation {
	var all []operation
	for _, running := range st.operations {
		all = append(all, *running)
	}
	for _, p := range st.bindings {
		all = append(all, operation{describeSubPath(p.spec), p.since})
	}
	return all
}

// stuckLocked returns an error for each operation that has exceeded stuckAfter.
func (st *podState) stuckLocked() []error {
	var errs []error
	for _, running := range st.inFlightLocked() {
		if time.Since(running.since) >= stuckAfter {
			errs = append(errs, &stuckError{running})
		}
	}
	return errs
}

// logSlow logs that a pod's current operations are slow. It is called once per attempt.
func (m *Manager) logSlow(st *podState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, running := range st.operations {
		m.cfg.Log.Warn("volume operation is slow; continuing with other pods", "podUID", st.uid, "op", running.what)
	}
}
