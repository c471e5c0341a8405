// Package succession delays the start of a pod while its predecessor can still write the same data. A
// predecessor is a pod that the new pod replaces: a terminating pod of the same workload, or a pod of a
// workload that is being removed, as after a rename. Only a standalone node applies this rule.
//
// The rule is in the kubelet, because the API forgets a pod at a forced deletion, while its containers run.
//
// Waits cannot form a cycle. A pod waits only for pods that are being removed, and no removal waits for a
// start. If the facts cannot be read, the pod starts after a timeout.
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
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// eventReason is the reason of the event of a pod that waits.
	eventReason = "WaitingForPredecessor"
	// The backoff between two checks of a pod that waits.
	minBackoff, maxBackoff = 10 * time.Millisecond, time.Second
	// errorTimeout is how long a pod waits while it is unknown whether it has a predecessor.
	errorTimeout = 30 * time.Second
	// quietTime is how long a pod may wait before that is a problem.
	quietTime = time.Minute
)

var errIncomplete = errors.New("the desired pods are not known yet")

// A ReplacesFunc reports whether successor replaces old, where that depends on their workloads in the API.
// It must report true only if old is terminating or is about to be deleted.
type ReplacesFunc func(ctx context.Context, successor, old Writer) (bool, error)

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
	Replaces ReplacesFunc

	Recorder record.EventRecorder
	Log      *slog.Logger
}

// A Gate holds pods back until their predecessors have stopped.
type Gate struct {
	cfg Config

	mu struct {
		sync.Mutex
		started map[types.UID]startedPod
		waiting map[types.UID]health.Problem
	}
}

// A startedPod is a pod with data that has passed the gate.
type startedPod struct {
	workload workload.Key
	data     []poddata.Location
	// neighbours are the workloads that have run beside the pod on the same data.
	neighbours sets.Set[workload.Key]
}

// New returns a Gate.
func New(cfg Config) *Gate {
	g := &Gate{cfg: cfg}
	g.mu.started = map[types.UID]startedPod{}
	g.mu.waiting = map[types.UID]health.Problem{}
	return g
}

// Wait blocks until a pod may start. It must be called in each sync, also of a pod that runs already. It
// fails only if ctx is done.
func (g *Gate) Wait(ctx context.Context, pod *v1.Pod, status *observed.Status) error {
	w := writerOf(pod)
	if len(w.Data) == 0 {
		return nil
	}
	if !status.Running() {
		if err := g.wait(ctx, w); err != nil {
			return err
		}
	}
	g.noteStart(w)
	return nil
}

func (g *Gate) wait(ctx context.Context, w Writer) error {
	defer g.endWait(w)

	lastKnown := time.Now()
	for attempt := 1; ; attempt++ {
		old, err := g.predecessorOf(ctx, w)
		switch {
		case old != nil:
			lastKnown = time.Now()
			g.noteWait(w, old)
		case err == nil:
			return nil
		case ctx.Err() == nil && time.Since(lastKnown) >= errorTimeout:
			g.cfg.Log.Warn("cannot check whether a pod has a predecessor; starting it", "pod", w.Pod.Namespace+"/"+w.Name, "err", err)
			return nil
		}
		if !retry.Sleep(ctx, retry.Backoff(attempt, minBackoff, maxBackoff)) {
			return ctx.Err()
		}
	}
}

// predecessorOf returns a pod for which w must wait, or nil. An error means that there may be such a pod.
func (g *Gate) predecessorOf(ctx context.Context, w Writer) (*Writer, error) {
	ctx, cancel := context.WithTimeout(ctx, errorTimeout)
	defer cancel()

	others, err := g.others(ctx, w)
	errs := []error{err}
	for _, old := range others {
		if !g.contends(w, old, others) {
			continue
		}
		replaces, err := g.replaces(ctx, w, old)
		if replaces && g.canWrite(ctx, old) {
			return &old, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// others returns the other pods that may have containers. With an error, some may be missing.
func (g *Gate) others(ctx context.Context, w Writer) ([]Writer, error) {
	known := sets.New[types.UID]()
	for _, pod := range g.cfg.Desired() {
		known.Insert(pod.UID)
	}
	if !known.Has(w.UID) {
		return nil, errIncomplete // the update that adds the pod may go on to delete its predecessor
	}

	var others []Writer
	for _, info := range g.cfg.Workers() {
		if info.Pod == nil {
			continue
		}
		known.Insert(info.UID)
		if info.UID != w.UID && info.State < lifecycle.Terminated {
			other := writerOf(info.Pod)
			other.Terminating = info.State == lifecycle.Terminating
			others = append(others, other)
		}
	}

	var errs []error
	for _, pod := range g.cfg.Observed() {
		if known.Has(pod.UID) {
			continue
		}
		status, err := g.cfg.Inspect(ctx, pod.UID)
		if err == nil && hasLiveContainer(status) {
			others = append(others, orphanOf(&pod, status, w))
		}
		errs = append(errs, err)
	}
	return others, errors.Join(errs...)
}

// contends reports whether w and old write data that is not evidently meant to be shared. The evidence is that
// their workloads have run side by side, or that a running replica writes the data too.
func (g *Gate) contends(w, old Writer, others []Writer) bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	data := poddata.Shared(w.Data, old.Data)
	if old.Workload != w.Workload {
		return len(data) > 0 && !g.mu.started[old.UID].neighbours.Has(w.Workload)
	}
	for _, replica := range others {
		_, started := g.mu.started[replica.UID]
		if started && !replica.Terminating && replica.UID != old.UID && replica.Workload == w.Workload {
			data = slices.DeleteFunc(data, func(l poddata.Location) bool { return slices.Contains(replica.Data, l) })
		}
	}
	return len(data) > 0
}

// replaces reports whether w is the successor of old.
func (g *Gate) replaces(ctx context.Context, w, old Writer) (bool, error) {
	switch {
	case old.Pod == nil && old.Static && !g.cfg.Synced():
		return false, errIncomplete // its file may still exist, and then nothing stops it
	case old.Terminating && (old.Workload == w.Workload || old.Static):
		return true, nil
	case old.Workload.Kind == "Pod":
		return false, nil
	default:
		return g.cfg.Replaces(ctx, w, old)
	}
}

// canWrite reports whether a pod may have a running container, now or later.
func (g *Gate) canWrite(ctx context.Context, w Writer) bool {
	if !w.Terminating {
		return true
	}
	status, err := g.cfg.Inspect(ctx, w.UID)
	return err != nil || hasLiveContainer(status)
}

// noteStart records that a pod has passed the gate, and forgets the pods that have ended.
func (g *Gate) noteStart(w Writer) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, ok := g.mu.started[w.UID]; ok {
		return
	}

	states := map[types.UID]lifecycle.State{}
	for _, info := range g.cfg.Workers() {
		states[info.UID] = info.State
	}
	pod := startedPod{workload: w.Workload, data: w.Data, neighbours: sets.New[workload.Key]()}
	for uid, other := range g.mu.started {
		switch state, exists := states[uid]; {
		case !exists || state >= lifecycle.Terminated:
			delete(g.mu.started, uid)
		case state < lifecycle.Terminating && len(poddata.Shared(pod.data, other.data)) > 0:
			pod.neighbours.Insert(other.workload)
			other.neighbours.Insert(pod.workload)
		}
	}
	g.mu.started[w.UID] = pod
}

// noteWait records that w waits for old, and emits an event at the beginning of the wait.
func (g *Gate) noteWait(w Writer, old *Writer) {
	g.mu.Lock()
	defer g.mu.Unlock()

	p, waited := g.mu.waiting[w.UID]
	p.Message = fmt.Sprintf("waiting until pod %s/%s has stopped, because it can still write %s", old.Workload.Namespace, old.Name, poddata.Shared(w.Data, old.Data)[0])
	p.Hint = "the old pod is killed at the end of its grace period; if it outlasts that, check its disk"
	if !old.Terminating {
		p.Hint = fmt.Sprintf("%s has yet to be removed; correct any problem of its manifest or chart", old.Workload)
	}
	if !waited {
		p.Code = health.PodNotReady
		p.Severity = health.Warning
		p.Object = health.Pod(w.Pod.Namespace, w.Name)
		p.Since = time.Now()
		g.cfg.Recorder.Event(w.Pod, v1.EventTypeNormal, eventReason, p.Message)
	}
	g.mu.waiting[w.UID] = p
}

func (g *Gate) endWait(w Writer) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.mu.waiting, w.UID)
}

// Problems returns the pods that have waited for long. g may be nil.
func (g *Gate) Problems() []health.Problem {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(g.mu.waiting)), func(p health.Problem) bool { return time.Since(p.Since) < quietTime })
}
