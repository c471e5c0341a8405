// Package nodeshutdown implements graceful node shutdown: it terminates pods in order before the
// host powers off or reboots.
//
// The [Manager] acquires a delay inhibitor from systemd-logind. When logind announces a shutdown, the
// manager terminates the pods and releases the inhibitor once they have stopped or their time is
// up. It also emits an event about the Node and records when the shutdown started and ended. As
// upstream, pods are grouped by priority and each group has its own grace period. Within a group, a
// pod stops before its dependencies.
//
//	 ┌───────────────────────────────────────────────────┐
//	 ▼                                                   │ connection lost:
//	Open ─► Watch ─► running: Allow, Inhibit ◄─ false ─┐ │ retry in a second
//	           │        │ true                         │ │
//	           └─► shutting down: terminate, release ──┴─┘
//
// Err is non-nil throughout a shutdown, from before the first pod is terminated. A cancelled
// shutdown stops the termination immediately; a lost connection does not. Cancelling Run's context
// undoes nothing and releases the inhibitor.
//
// One goroutine watches logind and another terminates pods. Err and Problem are safe for concurrent
// use.
package nodeshutdown

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// A Login is a connection to the login manager. The Manager does not call its methods concurrently.
type Login interface {
	// Watch sends whether the host is shutting down: first the current state, then every change.
	// The channel is closed when the connection is lost.
	Watch(ctx context.Context) (<-chan bool, error)
	// Allow ensures that inhibitors are honored for at least wait.
	Allow(ctx context.Context, wait time.Duration) error
	// Inhibit acquires an inhibitor: a lock that delays shutdowns until release is called. release may
	// be called after Close.
	Inhibit(ctx context.Context) (release func() error, err error)
	// Close closes the connection.
	Close() error
}

// pods controls the node's pods.
type pods interface {
	// Active returns the pods that have not terminated.
	Active() []*v1.Pod
	// Terminate requests a pod's termination with a grace period in seconds. It does not wait.
	Terminate(pod *v1.Pod, grace int64)
	// WaitFinished waits until a pod's containers have stopped and its volumes are unmounted.
	WaitFinished(ctx context.Context, uid types.UID) error
	// Resume restarts the terminated pods that no controller would recreate.
	Resume(terminated []*v1.Pod)
}

// events is the part of record.EventRecorder that the Manager uses.
type events interface {
	Event(object apiruntime.Object, kind, reason, message string)
}

// Config configures a Manager. Fields without a default are required.
type Config struct {
	Periods []Period // at most one per priority; empty disables graceful shutdown
	Open    func(ctx context.Context) (Login, error)
	Pods    pods
	Events  events
	Node    *v1.ObjectReference
	// Known is closed once all running pods are known. The termination waits for that until knownTimeout
	// after the start. Default: no wait.
	Known     <-chan struct{}
	Changed   func()                // called after each change of Err; must not block
	StateFile string                // records when the last shutdown started and ended
	Metrics   prometheus.Registerer // default: none
	Log       *slog.Logger

	Reconnect time.Duration // delay before reconnecting; default 1s, as upstream
}

// A Manager terminates the pods of one node when its host shuts down.
type Manager struct {
	cfg     Config
	metrics *metrics
	started time.Time

	release     func() error // releases the inhibitor, if one was acquired; owned by Run
	termination *termination // nil unless the host is shutting down; owned by Run

	mu struct {
		sync.Mutex
		down    bool  // the host is shutting down
		problem error // returned by Problem
	}
}

// A termination is a running call of terminatePods.
type termination struct {
	stop       context.CancelFunc
	done       chan struct{} // closed when the call has returned and terminated is set
	terminated []*v1.Pod     // the pods whose termination was requested
}

// errDown is upstream's message in the node's Ready condition.
var errDown = errors.New("node is shutting down")

// New returns a Manager. It does nothing until Run is called.
func New(cfg Config) *Manager {
	cfg.Reconnect = cmp.Or(cfg.Reconnect, time.Second)
	cfg.Periods = slices.SortedFunc(slices.Values(cfg.Periods), func(a, b Period) int { return cmp.Compare(a.Priority, b.Priority) })
	return &Manager{cfg: cfg, metrics: newMetrics(cfg.Metrics), started: time.Now()}
}

// Err returns an error while the host is shutting down.
func (m *Manager) Err() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.down {
		return errDown
	}
	return nil
}

// Problem returns why a shutdown would not be graceful, or nil.
func (m *Manager) Problem() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.problem
}

// Run watches the login manager until ctx is done.
func (m *Manager) Run(ctx context.Context) error {
	if err := m.metrics.load(m.cfg.StateFile); err != nil {
		m.cfg.Log.Warn("cannot load graceful shutdown state", "err", err)
	}
	if len(m.cfg.Periods) == 0 {
		<-ctx.Done()
		return nil
	}
	defer m.releaseInhibitor()
	defer m.stopTermination()
	for {
		err := m.watch(ctx)
		if ctx.Err() != nil {
			return nil
		}
		m.setProblem(fmt.Errorf("graceful node shutdown is unavailable: cannot watch the login manager: %w", err))
		if !m.backoff(ctx) {
			return nil
		}
	}
}

// backoff waits until it is time to reconnect. It returns false if ctx is done.
func (m *Manager) backoff(ctx context.Context) bool {
	backoff := time.NewTimer(m.cfg.Reconnect)
	defer backoff.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-m.releasable():
			m.releaseInhibitor()
		case <-backoff.C:
			return true
		}
	}
}

// releasable returns a channel that is closed when the inhibitor can be released, or nil if there
// is nothing to wait for.
func (m *Manager) releasable() <-chan struct{} {
	if m.termination == nil || m.release == nil {
		return nil
	}
	return m.termination.done
}

// watch handles one connection until it is lost.
func (m *Manager) watch(ctx context.Context) (err error) {
	login, err := m.cfg.Open(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, login.Close()) }()
	changes, err := login.Watch(ctx)
	if err != nil {
		return err
	}

	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.releasable():
			m.releaseInhibitor()
		case down, ok := <-changes:
			if !ok {
				return errors.New("connection lost")
			}
			if err := m.handle(ctx, login, down); err != nil {
				return err
			}
		}
	}
}

// handle reacts to a change of the host's shutdown state.
func (m *Manager) handle(ctx context.Context, login Login, down bool) error {
	if down {
		m.setProblem(nil)
		m.startTermination(ctx)
		return nil
	}
	m.cancelShutdown()
	errAllow := login.Allow(ctx, total(m.cfg.Periods))
	release, err := login.Inhibit(ctx)
	if err != nil {
		return err
	}
	// Release the previous inhibitor, which may be from an earlier connection.
	m.releaseInhibitor()
	m.release = release
	if errAllow != nil {
		errAllow = fmt.Errorf("pods may not get their full grace period at host shutdown: %w", errAllow)
	}
	m.setProblem(errAllow)
	return nil
}

// startTermination starts terminating the pods in the background.
func (m *Manager) startTermination(ctx context.Context) {
	if m.termination != nil {
		return // already started before a reconnect
	}
	m.cfg.Log.Info("host is shutting down; terminating pods")
	m.setDown(true)
	m.cfg.Events.Event(m.cfg.Node, v1.EventTypeNormal, reason.NodeShutdown, "Shutdown manager detected shutdown event")
	ctx, stop := context.WithCancel(ctx)
	t := &termination{stop: stop, done: make(chan struct{})}
	m.termination = t
	go func() {
		defer close(t.done)
		t.terminated = m.terminatePods(ctx)
	}()
}

// cancelShutdown resumes the pods after a cancelled shutdown.
func (m *Manager) cancelShutdown() {
	if m.termination == nil {
		return
	}
	m.cfg.Log.Info("host shutdown was cancelled")
	m.cfg.Events.Event(m.cfg.Node, v1.EventTypeNormal, reason.NodeShutdown, "Shutdown manager detected shutdown cancellation")
	terminated := m.stopTermination()
	m.setDown(false)
	m.cfg.Pods.Resume(terminated)
}

// stopTermination stops the termination, if any, and returns the pods that it has asked to terminate.
func (m *Manager) stopTermination() []*v1.Pod {
	if m.termination == nil {
		return nil
	}
	m.termination.stop()
	<-m.termination.done
	terminated := m.termination.terminated
	m.termination = nil
	return terminated
}

// releaseInhibitor lets the shutdown proceed.
func (m *Manager) releaseInhibitor() {
	if m.release == nil {
		return
	}
	if err := m.release(); err != nil {
		m.cfg.Log.Warn("cannot release shutdown inhibitor", "err", err)
	}
	m.release = nil
}

func (m *Manager) setDown(down bool) {
	m.mu.Lock()
	m.mu.down = down
	m.mu.Unlock()
	m.cfg.Changed()
}

func (m *Manager) setProblem(problem error) {
	m.mu.Lock()
	before := m.mu.problem
	m.mu.problem = problem
	m.mu.Unlock()
	switch {
	case problem == nil && before != nil:
		m.cfg.Log.Info("graceful node shutdown is available")
	case problem != nil && (before == nil || before.Error() != problem.Error()):
		m.cfg.Log.Warn("graceful node shutdown is impaired", "err", problem)
	}
}
