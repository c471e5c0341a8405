// Package shimgroup lets pods share containerd shims.
//
// A shim costs about 4 MiB, and each further pod in it a tenth of that. containerd runs sandboxes
// that have the same value of Annotation in one shim, but does not synchronize them. Left alone, two
// sandboxes that both find no shim can take over each other's socket, and a shim exits with its last
// sandbox although another is being created in it. So the CRI calls pass through Groups, which
// enforces three rules:
//
//   - A group's first sandbox starts alone.
//   - Its last sandbox stops only when no other is starting.
//   - Once its shim may have exited or hung, nothing joins it, and its name is not used again.
//
// A pod that failed to start in a group is retried in another, in case the shim was the cause.
//
// Groups are not stored. A new agent starts new ones, so that after an upgrade new pods get the new
// shim. The package starts no goroutines, and its methods are safe for concurrent use.
package shimgroup

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"time"
)

// Annotation is the sandbox annotation that names a group.
const Annotation = "io.containerd.runc.v2.group"

const (
	// firstTimeout is how long a sandbox waits for the first of its group, before it starts another
	// group. A pod whose network setup hangs must not block other pods.
	firstTimeout = 10 * time.Second
	// lastTimeout is how long a group's last sandbox waits for others to start. After that they may
	// fail, and the kubelet retries them.
	lastTimeout = 10 * time.Second
)

// Config configures Groups. All fields are required.
type Config struct {
	// Size is the largest number of sandboxes in a group.
	Size int
	// Applies reports whether the sandboxes of a runtime handler are grouped.
	Applies func(handler string) bool
	// Responds reports whether the shim of some sandboxes responds. It must return within seconds.
	Responds func(ctx context.Context, sandboxIDs []string) bool
}

// Groups assigns sandboxes to shims.
type Groups struct {
	cfg Config

	mu  sync.Mutex
	all []*group // oldest first
}

// A group is the sandboxes of one shim. Its fields are guarded by Groups.mu.
type group struct {
	name     string
	running  []string      // IDs of the sandboxes that keep the shim alive
	starting int           // sandboxes that have a place but do not run yet
	failed   []string      // UIDs of the pods whose start failed
	closed   bool          // no more sandboxes may join
	started  chan struct{} // closed when the start of the first sandbox has ended
	idle     chan struct{} // if not nil, closed when starting drops to zero
}

// New returns Groups without sandboxes.
func New(cfg Config) *Groups { return &Groups{cfg: cfg} }

// start calls run, which starts a pod's sandbox in the named group and returns its ID.
func (gs *Groups) start(ctx context.Context, podUID string, run func(group string) (string, error)) error {
	g, err := gs.join(ctx, podUID)
	if err != nil {
		return err
	}
	id, err := run(g.name)

	gs.mu.Lock()
	defer gs.mu.Unlock()
	if err == nil {
		g.running = append(g.running, id)
	} else {
		g.failed = append(g.failed, podUID)
		g.closed = g.closed || len(g.failed) >= gs.cfg.Size
	}
	select {
	case <-g.started:
	default:
		close(g.started)
	}
	gs.releaseLocked(g)
	return err
}

// join returns a group in which a sandbox may start now, and counts that sandbox as starting.
func (gs *Groups) join(ctx context.Context, podUID string) (*group, error) {
	for {
		g, first := gs.reserve(podUID)
		if first {
			return g, nil
		}
		select {
		case <-g.started:
		case <-time.After(firstTimeout):
		case <-ctx.Done():
		}
		if gs.confirm(ctx, g) {
			return g, nil
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
}

// reserve takes a place in the oldest group that has one, or the first place of a new group.
func (gs *Groups) reserve(podUID string) (g *group, first bool) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for _, g := range gs.all {
		if !g.closed && len(g.running)+g.starting < gs.cfg.Size && !slices.Contains(g.failed, podUID) {
			g.starting++
			return g, false
		}
	}
	g = &group{name: rand.Text(), starting: 1, started: make(chan struct{})}
	gs.all = append(gs.all, g)
	return g, true
}

// confirm reports whether a reserved place can be used, and gives it up if not.
func (gs *Groups) confirm(ctx context.Context, g *group) bool {
	gs.mu.Lock()
	running, closed := slices.Clone(g.running), g.closed
	gs.mu.Unlock()
	// The last of these does not stop meanwhile, since the place is reserved.
	if ctx.Err() == nil && !closed && len(running) > 0 && gs.cfg.Responds(ctx, running) {
		return true
	}

	gs.mu.Lock()
	defer gs.mu.Unlock()
	g.closed = g.closed || ctx.Err() == nil
	gs.releaseLocked(g)
	return false
}

// releaseLocked ends a sandbox's time as starting.
func (gs *Groups) releaseLocked(g *group) {
	if g.starting--; g.starting == 0 && g.idle != nil {
		close(g.idle)
		g.idle = nil
	}
	gs.pruneLocked()
}

// pruneLocked forgets the groups that have no sandboxes.
func (gs *Groups) pruneLocked() {
	gs.all = slices.DeleteFunc(gs.all, func(g *group) bool { return len(g.running)+g.starting == 0 })
}

// leave removes a sandbox from its group, if it has one, and returns when it may be stopped.
func (gs *Groups) leave(ctx context.Context, id string) {
	if idle := gs.remove(id); idle != nil {
		select {
		case <-idle:
		case <-time.After(lastTimeout):
		case <-ctx.Done():
		}
	}
}

// remove returns a channel to wait for if id was the last of a group in which others are starting.
func (gs *Groups) remove(id string) <-chan struct{} {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	defer gs.pruneLocked()
	for _, g := range gs.all {
		i := slices.Index(g.running, id)
		if i < 0 {
			continue
		}
		if g.running = slices.Delete(g.running, i, i+1); len(g.running) > 0 || g.starting == 0 {
			return nil
		}
		if g.idle == nil {
			g.idle = make(chan struct{})
		}
		return g.idle
	}
	return nil
}
