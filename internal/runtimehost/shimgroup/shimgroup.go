// Package shimgroup lets pods share containerd shims.
//
// Unshared shims are half of a node's memory. Groups of ten get nine tenths of the possible saving, and a
// killed shim restarts only its own pods.
//
// A shim costs about 4 MiB, and each further pod in it a tenth of that. containerd runs sandboxes
// that have the same value of Annotation in one shim, but does not synchronize them. Left alone, two
// sandboxes that both find no shim can take over each other's socket, and a shim exits with its last
// sandbox although another is being created in it. So the CRI calls pass through Groups, which
// enforces three rules:
//
//   - A group's first sandbox starts alone.
//   - Its last sandbox stops only when no other is starting.
//   - No sandbox joins unless the shim has just responded, and the name of an empty group is not used
//     again.
//
// A pod that failed to start in a group is retried in another, in case the shim was the cause. The
// replicas of a workload are spread over groups, so that no shim can take them all down.
//
// Groups are not stored: a new agent reads them from the sandboxes' annotations. The package starts no
// goroutines, and its methods are safe for concurrent use.
package shimgroup

import (
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"sync"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Annotation is the sandbox annotation that names a group.
const Annotation = "io.containerd.runc.v2.group"

const (
	// firstTimeout is how long a sandbox waits for its group's first sandbox to start, before it tries another
	// group. A pod whose network setup hangs must not block other pods.
	firstTimeout = 10 * time.Second
	// lastTimeout is how long the stop of a group's last sandbox waits for the sandboxes that are starting
	// in the group. After that their starts may fail, and the kubelet retries them.
	lastTimeout = 10 * time.Second
	// avoidPeriod is how long new sandboxes avoid a group whose shim did not respond.
	avoidPeriod = time.Minute
)

// Config configures Groups. All fields are required.
type Config struct {
	// Size is the largest number of sandboxes in a group.
	Size int
	// Applies reports whether the sandboxes of a runtime handler are grouped.
	Applies func(handler string) bool
	// Responds reports whether the shim that the sandboxes share responds. It must return within seconds.
	Responds func(ctx context.Context, sandboxIDs []string) bool
	// Existing returns the running sandboxes. It is called until it succeeds once.
	Existing func(context.Context) ([]*runtimeapi.PodSandbox, error)
	// Outdated reports whether a sandbox's shim runs another binary than a new shim would. Its group
	// is not joined, so that an upgrade takes effect as pods are replaced.
	Outdated func(sandboxID string) bool
}

// Groups assigns sandboxes to shims.
type Groups struct {
	cfg Config

	restoring sync.Mutex // guards restored, and is acquired before mu
	restored  bool

	mu  sync.Mutex
	all []*group // oldest first
}

// A group is the sandboxes of one shim. Its fields are guarded by Groups.mu.
type group struct {
	name       string
	running    map[string]pod // the sandboxes that keep the shim alive, by ID
	starting   []pod          // sandboxes that have a place but do not run yet
	failed     []string       // UIDs of the pods whose start failed
	closed     bool           // no more sandboxes may join
	avoidUntil time.Time      // no sandbox joins before then
	started    chan struct{}  // closed when the start of the first sandbox has ended
	idle       chan struct{}  // if not nil, closed when no sandbox is starting
}

// New returns Groups without sandboxes.
func New(cfg Config) *Groups { return &Groups{cfg: cfg} }

// restore reads the groups that an earlier agent started. After an error, new sandboxes do not join those
// groups until a later attempt succeeds, which costs only memory.
func (gs *Groups) restore(ctx context.Context) {
	gs.restoring.Lock()
	defer gs.restoring.Unlock()
	if gs.restored {
		return
	}
	sandboxes, err := gs.cfg.Existing(ctx)
	gs.restored = err == nil

	gs.mu.Lock()
	defer gs.mu.Unlock()
	found := map[string]*group{}
	for _, s := range sandboxes {
		name := s.GetAnnotations()[Annotation]
		if name == "" || !gs.cfg.Applies(s.GetRuntimeHandler()) {
			continue
		}
		if found[name] == nil {
			if slices.ContainsFunc(gs.all, func(g *group) bool { return g.name == name }) {
				continue // this agent created the group after an earlier attempt had failed
			}
			g := newGroup(name)
			g.closed = gs.cfg.Outdated(s.GetId())
			close(g.started)
			found[name] = g
			gs.all = append(gs.all, g)
		}
		found[name].running[s.GetId()] = podOf(s.GetMetadata())
	}
}

func newGroup(name string) *group {
	return &group{name: name, running: map[string]pod{}, started: make(chan struct{})}
}

// start calls run, which starts a pod's sandbox in the named group and returns its ID.
func (gs *Groups) start(ctx context.Context, p pod, run func(group string) (string, error)) error {
	gs.restore(ctx)
	g, err := gs.join(ctx, p)
	if err != nil {
		return err
	}
	id, err := run(g.name)

	gs.mu.Lock()
	defer gs.mu.Unlock()
	if err == nil {
		g.running[id] = p
	} else {
		g.failed = append(g.failed, p.uid)
		if len(g.failed) >= gs.cfg.Size {
			g.closed = true
		}
	}

	select {
	case <-g.started:
	default:
		close(g.started)
	}
	gs.releaseLocked(g, p)
	return err
}

// join returns a group in which a sandbox may start now, and counts that sandbox as starting.
func (gs *Groups) join(ctx context.Context, p pod) (*group, error) {
	for {
		g, first := gs.reserve(p)
		if first {
			return g, nil
		}
		select {
		case <-g.started:
		case <-time.After(firstTimeout):
		case <-ctx.Done():
		}
		if gs.confirm(ctx, g, p) {
			return g, nil
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
}

// reserve takes a place in an existing group, or the first place of a new group.
func (gs *Groups) reserve(p pod) (g *group, first bool) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	g = place(gs.all, p, gs.cfg.Size, time.Now())
	first = g == nil
	if first {
		g = newGroup(rand.Text())
		gs.all = append(gs.all, g)
	}
	g.starting = append(g.starting, p)
	return g, first
}

// confirm reports whether a reserved place can be used, and releases the place if not.
func (gs *Groups) confirm(ctx context.Context, g *group, p pod) bool {
	gs.mu.Lock()
	running := slices.Collect(maps.Keys(g.running))
	closed := g.closed
	gs.mu.Unlock()
	// The shim cannot exit meanwhile: while a place is reserved, the group's last sandbox does not stop.
	isJoinable := !closed && len(running) > 0
	if ctx.Err() == nil && isJoinable && gs.cfg.Responds(ctx, running) {
		return true
	}

	gs.mu.Lock()
	defer gs.mu.Unlock()
	if ctx.Err() == nil {
		g.avoidUntil = time.Now().Add(avoidPeriod)
	}
	gs.releaseLocked(g, p)
	return false
}

// releaseLocked removes a sandbox from the starting sandboxes of its group.
func (gs *Groups) releaseLocked(g *group, p pod) {
	i := slices.Index(g.starting, p)
	g.starting = slices.Delete(g.starting, i, i+1)
	if len(g.starting) == 0 && g.idle != nil {
		close(g.idle)
		g.idle = nil
	}
	gs.pruneLocked()
}

// pruneLocked forgets the groups that have no sandboxes.
func (gs *Groups) pruneLocked() {
	gs.all = slices.DeleteFunc(gs.all, func(g *group) bool { return g.size() == 0 })
}

// leave removes a sandbox from its group, if it has one, and returns when it may be stopped.
func (gs *Groups) leave(ctx context.Context, id string) {
	gs.restore(ctx) // otherwise a later restore could add this sandbox while it stops
	if idle := gs.remove(id); idle != nil {
		select {
		case <-idle:
		case <-time.After(lastTimeout):
		case <-ctx.Done():
		}
	}
}

// remove removes a running sandbox from its group. If it was the last running sandbox and others are
// starting, remove returns a channel that is closed when their starts have ended. Otherwise it returns nil.
func (gs *Groups) remove(id string) <-chan struct{} {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	defer gs.pruneLocked()
	for _, g := range gs.all {
		if _, ok := g.running[id]; !ok {
			continue
		}
		delete(g.running, id)
		if len(g.running) > 0 || len(g.starting) == 0 {
			return nil
		}
		if g.idle == nil {
			g.idle = make(chan struct{})
		}
		return g.idle
	}
	return nil
}
