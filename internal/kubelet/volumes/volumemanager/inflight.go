package volumemanager

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// stuckAfter is how long an operation runs without progress before it is reported as a problem. Most such
// operations are blocked on an unresponsive disk or server.
const stuckAfter = 10 * time.Second

// operation describes an operation in flight. The zero value means none.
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

// setOperation records the pod's current operation; "" clears it.
func (m *Manager) setOperation(st *podState, what string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	st.operation = operation{what, time.Now()}
	if what == "" {
		st.operation = operation{}
	}
}

// recordProgress records that the pod's current operation has advanced.
func (m *Manager) recordProgress(st *podState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	st.operation.since = time.Now()
}

// inFlightLocked returns the operations in flight for a pod.
func (st *podState) inFlightLocked() []operation {
	var all []operation
	if st.operation.what != "" {
		all = append(all, st.operation)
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

// logSlow logs that a pod's current operation is slow. It is called once per attempt.
func (m *Manager) logSlow(st *podState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if st.operation.what != "" {
		m.cfg.Log.Warn("volume operation is slow; continuing with other pods", "podUID", st.uid, "op", st.operation.what)
	}
}
