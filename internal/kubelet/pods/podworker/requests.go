package podworker

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// Update submits a request. It never blocks. Requests are coalesced: the worker sees the latest
// one.
func (w *Workers) Update(req lifecycle.Request) {
	w.mu.Lock()
	defer w.mu.Unlock()
	k := w.mu.workers[req.UID()]
	switch {
	case k == nil:
		// Without a worker, only an orphan has anything to remove.
		if req.Kind != lifecycle.Remove || req.Orphan != nil {
			w.addLocked(&req)
		}
	case req.Orphan != nil: // from a stale relist; the existing worker takes precedence
	case k.removed:
		w.updateRemovedLocked(k, &req)
	case k.state == lifecycle.Finished:
		w.updateFinishedLocked(k, &req)
	default:
		w.acceptLocked(k, &req)
	}
}

// updateRemovedLocked handles a request for a UID that its source removed and whose old instance
// has not finished yet.
func (w *Workers) updateRemovedLocked(k *worker, req *lifecycle.Request) {
	restart := *req
	switch {
	case req.Kind == lifecycle.Remove:
		k.restart = nil
		w.acceptLocked(k, req) // may shorten the grace period
	case req.Kind == lifecycle.Create:
		k.restart = &restart
	case k.restart != nil: // the request is for the next instance
		if req.Kind == lifecycle.Update {
			restart.Kind = k.restart.Kind
		}
		k.restart = &restart
	default:
		w.acceptLocked(k, req)
	}
}

// updateFinishedLocked handles a request for a UID that finished while its source still had it. The
// pod does not run again.
func (w *Workers) updateFinishedLocked(k *worker, req *lifecycle.Request) {
	if req.Kind == lifecycle.Remove {
		w.addLocked(&lifecycle.Request{Kind: lifecycle.Remove, Orphan: remains(k.pod)})
		return
	}
	if req.Pod != nil {
		k.pod = req.Pod
	}
}

func (w *Workers) acceptLocked(k *worker, req *lifecycle.Request) {
	if interrupt := k.accept(req); interrupt && k.cancel != nil {
		k.cancel()
	}
	k.wake.Notify()
}

// addLocked creates a worker for a UID that has none.
func (w *Workers) addLocked(req *lifecycle.Request) *worker {
	k := &worker{
		uid:       req.UID(),
		fullName:  req.FullName(),
		orphan:    req.Orphan,
		createdAt: time.Now(),
		wake:      notify.NewSignal(),
		triggers:  notify.NewSignal(),
		done:      make(chan struct{}),
	}
	k.accept(req)
	w.mu.workers[k.uid] = k
	if req.Orphan != nil || staticpod.IsStatic(req.Pod) {
		w.mu.queues[k.fullName] = append(w.mu.queues[k.fullName], k)
	}
	w.mu.unstarted = append(w.mu.unstarted, k)
	w.spawn.Notify()
	return k
}

// Trigger requests a sync of a pod that may have changed. An unknown UID is ignored.
func (w *Workers) Trigger(uid types.UID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if k := w.mu.workers[uid]; k != nil {
		k.triggers.Notify()
	}
}

// SyncKnown removes every pod that is not desired. From the first call on, a pod without a worker
// is considered not running. Call it only after every source has reported and each desired pod has
// been passed to Update.
func (w *Workers) SyncKnown(wanted func(uid types.UID) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.synced = true
	for uid, k := range w.mu.workers {
		switch {
		case wanted(uid):
		case k.removed:
			k.restart = nil
		case k.state == lifecycle.Finished:
			w.updateFinishedLocked(k, &lifecycle.Request{Kind: lifecycle.Remove})
		default:
			w.acceptLocked(k, &lifecycle.Request{Kind: lifecycle.Remove, Pod: k.pod})
		}
	}
}

// Snapshot returns the state of every worker, in no particular order.
func (w *Workers) Snapshot() []lifecycle.Info {
	w.mu.Lock()
	defer w.mu.Unlock()
	infos := make([]lifecycle.Info, 0, len(w.mu.workers))
	for uid, k := range w.mu.workers {
		infos = append(infos, lifecycle.Info{UID: uid, State: k.state, Removed: k.removed, Pod: k.pod})
	}
	return infos
}

// Problems returns the pods whose last step failed.
func (w *Workers) Problems() []health.Problem {
	w.mu.Lock()
	defer w.mu.Unlock()
	var problems []health.Problem
	for _, k := range w.mu.workers {
		if k.failure != "" {
			problems = append(problems, health.Problem{
				Code:     health.PodSyncFailed,
				Severity: health.Error,
				Object:   health.ParseObject("Pod " + k.fullName),
				Message:  k.failure,
				Since:    k.failingSince,
			})
		}
	}
	return problems
}

// Known reports whether a pod has a worker, or may still get one because not all sources have been
// seen. The directories, cgroups and mounts of a known pod must be retained.
func (w *Workers) Known(uid types.UID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.mu.synced || w.mu.workers[uid] != nil
}

// Synced reports whether every source has been seen, so that the desired pods are known.
func (w *Workers) Synced() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.synced
}

// CouldHaveRunning reports whether the pod may have running containers.
func (w *Workers) CouldHaveRunning(uid types.UID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if k := w.mu.workers[uid]; k != nil {
		return k.state < lifecycle.Terminated
	}
	return !w.mu.synced
}

// IsTerminating reports whether the pod's termination has been requested. It is false for an
// unknown pod.
func (w *Workers) IsTerminating(uid types.UID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	k := w.mu.workers[uid]
	return k != nil && k.state >= lifecycle.Terminating
}

// WaitFinished waits until the pod has stopped and its resources, such as volumes, have been
// released. It does not request termination; see Update.
func (w *Workers) WaitFinished(ctx context.Context, uid types.UID) error {
	w.mu.Lock()
	k := w.mu.workers[uid]
	w.mu.Unlock()
	if k == nil {
		return nil
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-k.done:
		return nil
	}
}
