// Package succession delays the start of a pod while another pod must be the only one to write its data. The
// gate collects what the node knows of the pods with that data, and a [Policy] decides. Only a standalone node
// has a gate.
//
// The gate is in the kubelet, because every pod starts there, and because the API forgets a pod at a forced
// deletion, while its containers run.
//
// A pod passes the gate once. Its sandbox shows that across restarts of the agent and of the host, so what has run
// needs no API to run again. Of two pods with the same data, one sees that the other has passed. If the facts
// cannot be read, a pod starts after a timeout, unless another pod has the same program on its data.
//
// Before all that, the node may hold the pods of a workload whose data it has yet to check, even pods that have run.
//
// The package starts no goroutine. A Gate is safe for concurrent use.
package succession

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

const (
	// predecessorReason is the reason of the event of a pod whose wait ends by itself.
	predecessorReason = "WaitingForPredecessor"
	// The backoff between two checks of a pod that waits, and the interval if only the owner can end the wait.
	minBackoff, maxBackoff = 10 * time.Millisecond, time.Second
	lastingInterval        = 3 * time.Second
	// errorTimeout is how long a pod waits while the facts cannot be read.
	errorTimeout = 30 * time.Second
	// staleStatusTime is how long a held pod may keep the status that it had when it last ran.
	staleStatusTime = 3 * time.Second
	// quietTime is how long a wait that ends by itself may last before that is a problem.
	quietTime = time.Minute
)

// A Policy decides when a pod may start. Its methods are called concurrently.
type Policy interface {
	// Directories returns where the claims are.
	Directories(context.Context) (poddata.Directories, error)
	// Check returns why a pod must wait, or nil. With an error, a nil result means that this is unknown.
	Check(context.Context, Candidate) (*Wait, error)
	// Started is called once for each pod that has passed the gate, also after a restart of the agent.
	Started(context.Context, Writer)
}

// A Candidate is a pod at the gate.
type Candidate struct {
	Writer
	// Others are the pods that have some of its data, and that can write it now or later.
	Others      []Writer
	Directories poddata.Directories
	// WasDenied is set if the pod has had a lasting wait.
	WasDenied bool
}

// A Wait says why a pod may not start.
type Wait struct {
	Message string
	Hint    shellword.Remedy
	// Lasting is set if only the owner can end the wait. It is then a problem at once, of that Severity.
	Lasting  bool
	Severity health.Severity
}

// containerState returns what the status of the pod's containers shows. w may be nil.
func (w *Wait) containerState() reason.Wait {
	if w == nil || !w.Lasting {
		return reason.Wait{}
	}
	return reason.Wait{Reason: reason.DataInUse, Message: w.Message}
}

// Config configures a Gate. All fields are required.
type Config struct {
	// Desired returns the pods of the updates that have been dispatched completely, and Synced reports
	// whether every source of pods has been read.
	Desired func() []*v1.Pod
	Synced  func() bool
	Workers func() []lifecycle.Info
	// Observed returns the pods of the last relist, and Inspect queries the runtime.
	Observed func() []observed.Pod
	Inspect  func(context.Context, types.UID) (*observed.Status, error)
	Policy   Policy
	// IsHeld reports whether no container of a workload may start now. It fails only if ctx is done.
	IsHeld func(context.Context, workload.Key) (bool, error)

	Recorder record.EventRecorder
	Log      *slog.Logger
}

// A Gate holds pods back until they may write their data.
type Gate struct {
	cfg Config

	mu struct {
		sync.Mutex
		// started has the pods that have passed, and starts counts them, including those that have ended.
		started map[types.UID]start
		starts  int
		waiting map[types.UID]waiter
	}
}

// A start is the passage of a pod with data.
type start struct {
	number int
	data   []poddata.Location
}

// A waiter is a pod that has been told to wait, and has neither started nor ended.
type waiter struct {
	pod       health.Object
	wait      *Wait // nil between the end of a lasting wait and the start
	since     time.Time
	wasDenied bool
}

// New returns a Gate.
func New(cfg Config) *Gate {
	g := &Gate{cfg: cfg}
	g.mu.started = map[types.UID]start{}
	g.mu.waiting = map[types.UID]waiter{}
	return g
}

// Wait blocks until a pod may start, or until the state of its containers changes to why, which is zero for their
// usual state. The caller must then publish that state and call Wait again. It must be called in each sync, also of
// a pod that runs already. It fails only if ctx is done.
func (g *Gate) Wait(ctx context.Context, pod *v1.Pod, status *observed.Status) (why reason.Wait, mayStart bool, err error) {
	w := WriterOf(pod)
	if len(w.Data) == 0 || g.hasStarted(w.UID) {
		return reason.Wait{}, true, nil
	}
	if status == nil || !hasLiveContainer(status) {
		if isReleased, err := g.awaitRelease(ctx, w); !isReleased {
			return reason.Wait{}, false, err
		}
	}
	if status != nil && len(status.Sandboxes) > 0 {
		g.admit(ctx, w, func(start) bool { return false })
		return reason.Wait{}, true, nil
	}
	return g.wait(ctx, w)
}

// awaitRelease waits while [Config.IsHeld]. It returns early once, so that the caller publishes that the pod is not ready.
func (g *Gate) awaitRelease(ctx context.Context, w Writer) (isReleased bool, _ error) {
	began := time.Now()
	for attempt := 1; ; attempt++ {
		if isHeld, err := g.cfg.IsHeld(ctx, w.Workload); !isHeld {
			return err == nil, err
		}
		if _, noted := g.snapshot(w.UID); noted.pod == (health.Object{}) && time.Since(began) >= staleStatusTime {
			g.noteWait(w, nil)
			return false, nil
		}
		if !retry.Sleep(ctx, retry.Backoff(attempt, minBackoff, maxBackoff)) {
			return false, ctx.Err()
		}
	}
}

func (g *Gate) wait(ctx context.Context, w Writer) (why reason.Wait, mayStart bool, _ error) {
	lastKnown := time.Now()
	for attempt := 1; ; attempt++ {
		starts, before := g.snapshot(w.UID)
		c, wait, err := g.check(ctx, w, before.wasDenied)
		if ctx.Err() != nil {
			return reason.Wait{}, false, ctx.Err()
		}

		isUnknown := wait == nil && err != nil
		if !isUnknown {
			lastKnown = time.Now()
		} else if time.Since(lastKnown) >= errorTimeout {
			isUnknown = false
			wait = g.decideBlindly(c, err)
		}

		if !isUnknown {
			g.noteWait(w, wait)
			if state := wait.containerState(); state != before.wait.containerState() {
				return state, false, nil
			}
			isMissed := func(s start) bool { return s.number > starts && len(c.Directories.Shared(w.Data, s.data)) > 0 }
			if wait == nil && g.admit(ctx, w, isMissed) {
				return reason.Wait{}, true, nil
			}
		}

		delay := retry.Backoff(attempt, minBackoff, maxBackoff)
		if wait != nil && wait.Lasting {
			delay = lastingInterval
		}
		if !retry.Sleep(ctx, delay) {
			return reason.Wait{}, false, ctx.Err()
		}
	}
}

// check collects the facts, and queries the policy. An error means that there may be a further reason to wait.
func (g *Gate) check(ctx context.Context, w Writer, wasDenied bool) (Candidate, *Wait, error) {
	ctx, cancel := context.WithTimeout(ctx, errorTimeout)
	defer cancel()

	c, errFacts := g.candidate(ctx, w)
	c.WasDenied = wasDenied
	wait, err := g.cfg.Policy.Check(ctx, c)
	return c, wait, errors.Join(errFacts, err)
}

// decideBlindly decides when the facts have been unreadable for too long. A wrong wait costs a replica, and a
// wrong start can destroy a database.
func (g *Gate) decideBlindly(c Candidate, cause error) *Wait {
	for _, other := range c.Others {
		if same := c.Directories.Duplicates(c.Programs(), other.Programs()); len(same) > 0 && other.Started {
			return &Wait{
				Message: fmt.Sprintf("cannot check whether it may write %s beside pod %s/%s: %v", same[0].Data, other.Workload.Namespace, other.Name, cause),
				Hint:    "correct the node's other problems",
			}
		}
	}
	g.cfg.Log.Warn("cannot check whether a pod must wait for its data; starting it", "pod", c.Pod.Namespace+"/"+c.Name, "err", cause)
	return nil
}

func (g *Gate) hasStarted(uid types.UID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	_, started := g.mu.started[uid]
	return started
}

// snapshot returns the number of starts so far, and the state of a pod's wait.
func (g *Gate) snapshot(uid types.UID) (int, waiter) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.starts, g.mu.waiting[uid]
}

// admit lets a pod pass, unless the decision has missed the start of another pod.
func (g *Gate) admit(ctx context.Context, w Writer, isMissed func(start) bool) bool {
	g.mu.Lock()
	g.forgetEndedLocked()
	admitted := !slices.ContainsFunc(slices.Collect(maps.Values(g.mu.started)), isMissed)
	if admitted {
		g.mu.starts++
		g.mu.started[w.UID] = start{number: g.mu.starts, data: w.Data}
		delete(g.mu.waiting, w.UID)
	}
	g.mu.Unlock()

	if admitted {
		g.cfg.Policy.Started(ctx, w)
	}
	return admitted
}

// forgetEndedLocked forgets the pods that have ended, and the waits of those that will never start.
func (g *Gate) forgetEndedLocked() {
	states := map[types.UID]lifecycle.State{}
	for _, info := range g.cfg.Workers() {
		states[info.UID] = info.State
	}
	hasReached := func(uid types.UID, limit lifecycle.State) bool {
		state, exists := states[uid]
		return !exists || state >= limit
	}
	maps.DeleteFunc(g.mu.started, func(uid types.UID, _ start) bool { return hasReached(uid, lifecycle.Terminated) })
	maps.DeleteFunc(g.mu.waiting, func(uid types.UID, _ waiter) bool { return hasReached(uid, lifecycle.Terminating) })
}

// noteWait records why a pod waits, if it does. It emits an event when a wait begins, or changes its kind.
func (g *Gate) noteWait(w Writer, wait *Wait) {
	g.mu.Lock()
	defer g.mu.Unlock()

	state := g.mu.waiting[w.UID]
	if wait != nil && (state.wait == nil || state.wait.Lasting != wait.Lasting) {
		state.since = time.Now()
		if wait.Lasting {
			g.cfg.Recorder.Event(w.Pod, v1.EventTypeWarning, reason.DataInUse, wait.Message)
		} else {
			g.cfg.Recorder.Event(w.Pod, v1.EventTypeNormal, predecessorReason, wait.Message)
		}
	}
	state.pod = health.Pod(w.Pod.Namespace, w.Name)
	state.wait = wait
	state.wasDenied = state.wasDenied || (wait != nil && wait.Lasting)
	g.mu.waiting[w.UID] = state
}

// Problems returns the pods whose wait lasts, or has been long. g may be nil.
func (g *Gate) Problems() []health.Problem {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.mu.waiting) > 0 {
		g.forgetEndedLocked()
	}

	var problems []health.Problem
	for _, w := range g.mu.waiting {
		if w.wait == nil || (!w.wait.Lasting && time.Since(w.since) < quietTime) {
			continue
		}
		p := health.Problem{Code: health.PodNotReady, Severity: health.Warning, Object: w.pod, Message: w.wait.Message, Hint: w.wait.Hint, Since: w.since}
		if w.wait.Lasting {
			p.Code = health.DataInUse
			p.Severity = w.wait.Severity
		}
		problems = append(problems, p)
	}
	return problems
}
