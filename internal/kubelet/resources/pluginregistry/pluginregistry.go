// Package pluginregistry registers plugins, such as CSI drivers, that announce themselves with a
// Unix socket in a directory.
//
// It scans the directory tree and queries each socket over upstream's plugin registration protocol.
// The Handler for the plugin's type validates and registers it, and the plugin is notified of the
// result. A plugin is deregistered when its socket is removed or replaced, but not when it merely
// stops responding, since its volumes remain.
//
//	socket appears ─► GetInfo ─► Handler.Register ─► notify: registered
//	                     ▲              │
//	                     └─ backoff ◄───┘ notify: rejected, with the reason
//	socket is removed ─► Handler.Deregister
//
// Goroutines: Run scans the directory, on file events and on a timer; the scan, not the events, is
// the source of truth. It starts one goroutine per socket being registered, with a timeout, so a
// hung plugin blocks no other, and waits for these before it returns.
package pluginregistry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// A Plugin is a plugin's response to GetInfo.
type Plugin struct {
	Name     string
	Endpoint string   // the socket of the plugin's service; defaults to the registration socket
	Versions []string // supported protocol versions
}

// A Handler registers the plugins of one type. It may be called concurrently for different sockets,
// but never for the same one.
type Handler interface {
	// Register accepts or rejects a plugin. The error is sent to the plugin.
	Register(ctx context.Context, p Plugin) error
	// Deregister removes a plugin that Register accepted.
	Deregister(p Plugin)
}

// Config configures a Registry.
type Config struct {
	Dir      string             // contains the plugins' sockets; created if needed
	Handlers map[string]Handler // by upstream's plugin type, such as CSIPlugin
	Log      *slog.Logger

	// CallTimeout limits each call to a plugin's registration service. Default 10s, upstream's dial
	// timeout.
	CallTimeout time.Duration
	// Period is the interval between scans in the absence of file events. Default 10s.
	Period time.Duration
	// FirstRetry and MaxRetry bound the backoff between attempts. Default 500ms and 2m, as
	// upstream.
	FirstRetry, MaxRetry time.Duration

	newWatcher func() (*fsnotify.Watcher, error) // replaced in tests
}

func (c Config) withDefaults() Config {
	if c.newWatcher == nil {
		c.newWatcher = fsnotify.NewWatcher
	}
	c.CallTimeout = cmp.Or(c.CallTimeout, 10*time.Second)
	c.Period = cmp.Or(c.Period, 10*time.Second)
	c.FirstRetry = cmp.Or(c.FirstRetry, 500*time.Millisecond)
	c.MaxRetry = cmp.Or(c.MaxRetry, 2*time.Minute)
	return c
}

// A Registry registers and deregisters the plugins of one directory.
type Registry struct {
	cfg  Config
	wake notify.Signal

	mu struct {
		sync.Mutex
		sockets map[string]*socket // by path
	}
}

// socket is the state of one socket path. Registry.mu guards it.
type socket struct {
	path      string
	current   identity // the socket that is on disk; zero if it was removed
	attempted identity // the socket that was on disk at the last attempt

	registered   *registered // nil if no plugin is registered
	busy         bool        // a goroutine is reconciling it
	due          time.Time   // when to reconcile it next; zero if there is nothing to do
	failures     int         // consecutive failed attempts
	err          error       // the result of the last attempt
	failingSince time.Time   // start of the current series of failures
}

// registered is a plugin with the Handler that accepted it.
type registered struct {
	plugin  Plugin
	handler Handler
}

// New returns a Registry. Call Run to start it.
func New(cfg Config) *Registry {
	r := &Registry{cfg: cfg.withDefaults(), wake: notify.NewSignal()}
	r.mu.sockets = map[string]*socket{}
	return r
}

// Run registers plugins until ctx is done and every attempt has finished. It does not deregister
// plugins on return; the next Run finds their sockets.
func (r *Registry) Run(ctx context.Context) error {
	if err := os.MkdirAll(r.cfg.Dir, 0o750); err != nil {
		return fmt.Errorf("create the plugin socket directory: %w", err)
	}
	var events <-chan fsnotify.Event
	var eventErrors <-chan error
	watcher, err := r.cfg.newWatcher()
	if err != nil {
		r.cfg.Log.Warn("cannot watch the plugin socket directory; polling it", "dir", r.cfg.Dir, "err", err)
	} else {
		defer func() { _ = watcher.Close() }() // nothing was written
		events, eventErrors = watcher.Events, watcher.Errors
	}
	var work sync.WaitGroup
	defer work.Wait()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
			return nil
		case <-events:
		case err := <-eventErrors: // harmless, since a full scan follows
			r.cfg.Log.Debug("lost file events in the plugin socket directory", "dir", r.cfg.Dir, "err", err)
		case <-r.wake:
		case <-timer.C:
		}
		r.list(watcher)
		timer.Reset(r.startDue(ctx, &work))
	}
	return nil
}

// list scans the directory and records the sockets found. watcher may be nil.
func (r *Registry) list(watcher *fsnotify.Watcher) {
	found, dirs, err := scan(r.cfg.Dir)
	if err != nil {
		r.cfg.Log.Warn("cannot list the plugin socket directory; retrying", "dir", r.cfg.Dir, "err", err)
	}
	for _, dir := range dirs {
		if watcher == nil {
			break
		}
		if err := watcher.Add(dir); err != nil && !errors.Is(err, os.ErrNotExist) {
			r.cfg.Log.Debug("cannot watch directory; polling it", "dir", dir, "err", err)
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	for path, current := range found {
		s := r.mu.sockets[path]
		if s == nil {
			s = &socket{path: path}
			r.mu.sockets[path] = s
		}
		r.observeLocked(s, current)
	}
	if err != nil {
		return // after a partial scan, a missing socket may still exist
	}

	for path, s := range r.mu.sockets {
		if _, exists := found[path]; !exists {
			r.observeLocked(s, identity{})
		}
	}
}

// observeLocked records which socket is on disk. A socket that has changed is due at once.
func (r *Registry) observeLocked(s *socket, current identity) {
	if s.current != current {
		s.current = current
		s.due = time.Now()
		s.failures = 0
	}
}

// startDue starts reconciling every socket that is due, and returns the delay until the next scan.
func (r *Registry) startDue(ctx context.Context, work *sync.WaitGroup) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	next := r.cfg.Period
	for path, s := range r.mu.sockets {
		wait := s.due.Sub(now)
		removed := s.current == identity{}
		switch {
		case s.busy: // reconcile wakes Run when it has finished
		case removed && s.registered == nil:
			delete(r.mu.sockets, path)
		case s.due.IsZero(): // up to date
		case wait > 0:
			next = min(next, wait)
		default:
			s.busy = true
			work.Go(func() { r.reconcile(ctx, s) })
		}
	}
	return next
}

// reconcile deregisters a plugin whose socket was removed or replaced, and registers the plugin on
// the current socket.
func (r *Registry) reconcile(ctx context.Context, s *socket) {
	r.mu.Lock()
	current := s.current
	attempted := s.attempted
	active := s.registered
	s.attempted = current
	r.mu.Unlock()
	log := r.cfg.Log.With("path", s.path)
	if active != nil && current != attempted {
		active.handler.Deregister(active.plugin)
		log.Info("deregistered plugin", "object", active.plugin.Name)
		active = nil
	}

	var err error
	exists := current != identity{}
	if exists && active == nil {
		active, err = r.register(ctx, s.path)
		if err == nil {
			log.Info("registered plugin", "object", active.plugin.Name)
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	s.busy = false
	s.registered = active
	r.recordAttemptLocked(ctx, s, current, err)
	r.wake.Notify()
}

// recordAttemptLocked records the result of an attempt and schedules the next.
func (r *Registry) recordAttemptLocked(ctx context.Context, s *socket, current identity, err error) {
	if err != nil && ctx.Err() == nil {
		repeated := s.err != nil && s.err.Error() == err.Error()
		if !repeated {
			r.cfg.Log.Warn("cannot register plugin; retrying", "path", s.path, "err", err)
		}
	}
	if s.err == nil {
		s.failingSince = time.Now()
	}
	s.err = err
	switch {
	case s.current != current: // the socket changed during the attempt
		s.due = time.Now()
	case err != nil:
		s.failures++
		s.due = time.Now().Add(retry.Backoff(s.failures, r.cfg.FirstRetry, r.cfg.MaxRetry))
	default:
		s.failures = 0
		s.due = time.Time{}
	}
}

// Problems returns the sockets whose plugin could not be registered.
func (r *Registry) Problems() []health.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	var problems []health.Problem
	for path, s := range r.mu.sockets {
		if s.err != nil {
			problems = append(problems, health.Problem{
				Code:     health.PluginNotRegistered,
				Severity: health.Error,
				Object:   health.Object{Kind: "plugin", Name: path},
				Message:  s.err.Error(),
				Hint:     "see the plugin's log",
				Since:    s.failingSince,
			})
		}
	}
	return problems
}
