package journal

import (
	"log/slog"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// A Recorder follows the runs of containers, and finds the cause of each failed one. Calls for different
// pods may be concurrent; calls for one pod may not, except those of Stopping and Signalling. A nil Recorder records nothing.
type Recorder struct {
	store *Store // may be nil
	log   *slog.Logger

	mu    sync.Mutex                    // guards the fields below, and the runs
	pods  map[types.UID]map[string]*run // by container ID
	kills oomKills
}

// A run is what this process knows about one execution of a container.
type run struct {
	// watched means that the container ran during this process, so no stop of the node has ended it.
	watched bool
	// stop is why the kubelet has begun to stop the container, or nil.
	stop *stop
	// killAt is when the runtime kills the container if it has not stopped, or zero.
	killAt time.Time
	// settled means that the exit has been recorded, or needs no record.
	settled bool
	// openUntil is the time until which the death of the sandbox counts as the cause of the recorded exit.
	openUntil time.Time
}

// NewRecorder returns a Recorder that writes to store, unless that is nil.
func NewRecorder(store *Store, log *slog.Logger) *Recorder {
	return &Recorder{store: store, log: log, pods: map[types.UID]map[string]*run{}, kills: oomKills{last: map[string]time.Time{}}}
}

// Observe records the exits that are new in a pod's status, and returns the failures among them, each once. It
// must get each status before anything starts or removes a container because of it. It only logs an error,
// because a full disk must not hold a pod up.
func (r *Recorder) Observe(pod *v1.Pod, status *observed.Status) []Exit {
	if r == nil {
		return nil
	}
	exits, failures := r.settle(pod, status)
	if r.store == nil {
		return failures
	}

	failures = slices.DeleteFunc(failures, func(e Exit) bool { return slices.ContainsFunc(r.store.Exits(), e.isSameRun) })
	for _, exit := range exits {
		if err := r.store.Add(exit); err != nil {
			r.log.Warn("cannot store a container's exit", "pod", pod.Namespace+"/"+pod.Name, "container", exit.Container, "err", err)
		}
	}
	return failures
}

// settle updates the runs of a pod, and returns the exits to record and the failures to report.
func (r *Recorder) settle(pod *v1.Pod, status *observed.Status) (exits, failures []Exit) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before, knownPod := r.pods[pod.UID]
	runs := make(map[string]*run, len(status.Containers))
	for i := range slices.Backward(status.Containers) {
		c := &status.Containers[i]
		state := before[c.ID]
		if state == nil {
			// An earlier process has seen the exit, if it went on to replace the container or to end the pod.
			handled := status.Container(c.Name) != c || lifecycle.Terminal(pod)
			state = &run{watched: knownPod, settled: handled && c.State == observed.Exited}
		}
		runs[c.ID] = state

		sandboxRuns := c.SandboxID == status.ReadySandbox().GetId()
		switch {
		case c.State == observed.Running:
			state.watched = true
			if !sandboxRuns {
				state.stopBy(ending{by: Sandbox})
			}
		case c.State == observed.Exited && !state.settled:
			state.settled = true
			end := classify(pod, c, state, sandboxRuns, r.kills.caused(c))
			if end != ordinary {
				exits = append(exits, newExit(pod, c, end))
			}
			switch {
			case !knownPod && isInStatus(pod, c.ID): // An earlier process has reported it.
			case timedOut(c, state, end):
				failures = append(failures, newExit(pod, c, ending{by: StopTimeout}))
			case end.by != Request:
				failures = append(failures, newExit(pod, c, end))
			}
			if mayPrecedeSandbox(c, end) {
				state.openUntil = c.FinishedAt.Add(sandboxLag)
			}
		case !sandboxRuns && state.stop == nil && time.Now().Before(state.openUntil):
			state.openUntil = time.Time{}
			exits = append(exits, newExit(pod, c, ending{by: Sandbox}))
		}
	}
	r.pods[pod.UID] = runs
	return exits, failures
}

// Terminating announces that the kubelet is about to stop a pod, whose API status is reported.
func (r *Recorder) Terminating(pod *v1.Pod, status *observed.Status, reported v1.PodStatus) {
	for i := range status.Containers {
		c := &status.Containers[i]
		r.announce(pod.UID, c.ID, termination(pod, c, reported, time.Now()))
	}
}

// Stopping announces that the kubelet is about to stop a container. The first announcement counts.
func (r *Recorder) Stopping(pod types.UID, containerID string, by Ender) {
	r.announce(pod, containerID, ending{by: by})
}

// Signalling announces that the runtime is about to signal a container that is Stopping, and to kill it after timeout.
func (r *Recorder) Signalling(pod types.UID, containerID string, timeout time.Duration) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if state := r.pods[pod][containerID]; state != nil {
		state.killAt = time.Now().Add(timeout)
	}
}

func (r *Recorder) announce(pod types.UID, containerID string, end ending) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	runs := r.pods[pod]
	if runs == nil {
		return // an orphan
	}
	if runs[containerID] == nil {
		runs[containerID] = &run{watched: true} // It was started after the last status.
	}
	runs[containerID].stopBy(end)
}

func (r *run) stopBy(end ending) {
	if r.stop == nil {
		r.stop = &stop{end, time.Now()}
	}
}

// Forget releases the memory of a pod that has terminated.
func (r *Recorder) Forget(pod types.UID) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.pods, pod)
}

// Exits returns the content of the journal, oldest first.
func (r *Recorder) Exits() []Exit {
	if r == nil || r.store == nil {
		return nil
	}
	return r.store.Exits()
}
