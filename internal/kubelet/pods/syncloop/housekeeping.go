package syncloop

import (
	"context"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// housekeep reconciles all actual state with the desired state, which repairs whatever a lost or
// early message left behind. If orphans is true, it also terminates the pods that only the runtime
// knows. orphans is false when a finished worker triggers the call, because the runtime's pod list lags
// slightly and would still show that worker's pod.
func (l *Loop) housekeep(orphans bool) {
	l.retryRejected()
	if len(l.resizes) > 0 {
		l.admitResizes()
		l.publish()
	}

	l.addMissing()
	if l.syncOrder() {
		l.publish()
	}
	if !l.allSeen() {
		l.setMirrors()
		return // a source that has not reported yet may own any existing pod
	}

	l.cfg.Workers.SyncKnown(func(uid types.UID) bool { return l.pods[uid] != nil || l.deferredStops[uid] != nil })
	if orphans {
		l.terminateOrphans()
	}
	states := l.workerStates()
	l.cfg.Store.Forget(func(uid types.UID) bool {
		_, hasWorker := states[uid]
		return hasWorker || l.pods[uid] != nil
	})
	l.setMirrors()
	l.sweep.Notify()
}

// retryRejected retries admission of the rejected static pods.
func (l *Loop) retryRejected() {
	for uid := range l.rejected {
		if p := l.pods[uid]; p != nil && staticpod.IsStatic(p) && l.admit(p) {
			l.start(p)
		}
	}
}

// addMissing starts desired pods that have no worker. That happens when a UID is added again after
// its previous instance has finished.
func (l *Loop) addMissing() {
	states := l.workerStates()
	for uid, p := range l.pods {
		if _, hasWorker := states[uid]; hasWorker {
			continue
		}
		_, rejected := l.rejected[uid]
		if !rejected && !l.waitsToStart(uid) {
			l.start(p)
		}
	}
}

// terminateOrphans stops and removes the pods that only the runtime knows. A desired pod that still
// waits for its dependencies is not an orphan: the runtime may have its containers from before a
// reboot, and its files must be retained.
func (l *Loop) terminateOrphans() {
	states := l.workerStates()
	for _, o := range l.cfg.Runtime.Pods() {
		_, hasWorker := states[o.UID]
		isDesired := l.pods[o.UID] != nil
		inRuntime := len(o.Sandboxes)+len(o.Containers) > 0
		if inRuntime && !hasWorker && !isDesired {
			l.cfg.Log.Info("terminating orphaned pod", "pod", o.Namespace+"/"+o.Name, "podUID", o.UID)
			l.cfg.Workers.Update(orphan(&o))
		}
	}
}

// orphan returns the request that removes a pod known only to the runtime.
func orphan(o *observed.Pod) lifecycle.Request {
	return lifecycle.Request{
		Kind:   lifecycle.Remove,
		Orphan: &lifecycle.Orphan{UID: o.UID, Namespace: o.Namespace, Name: o.Name},
	}
}

// workerStates returns the state of each pod that has a worker.
func (l *Loop) workerStates() map[types.UID]lifecycle.Info {
	states := map[types.UID]lifecycle.Info{}
	for _, info := range l.cfg.Workers.Snapshot() {
		states[info.UID] = info
	}
	return states
}

// running returns the pods that have a running container or sandbox.
func (l *Loop) running() sets.Set[types.UID] {
	running := sets.New[types.UID]()
	for _, p := range l.cfg.Runtime.Pods() {
		if isRunning(&p) {
			running.Insert(p.UID)
		}
	}
	return running
}

func isRunning(p *observed.Pod) bool {
	for i := range p.Containers {
		if p.Containers[i].State == observed.Running {
			return true
		}
	}
	for i := range p.Sandboxes {
		if p.Sandboxes[i].State == observed.Running {
			return true
		}
	}
	return false
}

// runSweeper calls Config.Sweep on each signal until ctx is done.
func (l *Loop) runSweeper(ctx context.Context) {
	lastError := ""
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.sweep:
		}
		err := l.cfg.Sweep(ctx, l.known())
		switch {
		case ctx.Err() != nil:
			return
		case err == nil && lastError != "":
			l.cfg.Log.Info("cleanup of orphaned pods recovered")
			lastError = ""
		case err != nil && err.Error() != lastError:
			l.cfg.Log.Warn("cannot clean up orphaned pods; retrying", "err", err)
			if l.cfg.Node != nil {
				l.cfg.Recorder.Event(l.cfg.Node, v1.EventTypeWarning, reason.ContainerGCFailed, err.Error())
			}
			lastError = err.Error()
		}
	}
}

// known returns a predicate for the pods whose files Config.Sweep must not remove. These are the pods
// with a worker, the desired pods, which may get a worker later, and the pods that still exist in the
// runtime and so may still use their files.
func (l *Loop) known() func(uid types.UID) bool {
	known := sets.New[types.UID]()
	for _, o := range l.cfg.Runtime.Pods() {
		known.Insert(o.UID)
	}
	l.mu.Lock()
	desiredPods := l.mu.pods
	l.mu.Unlock()
	for _, p := range desiredPods {
		known.Insert(p.UID)
	}
	return func(uid types.UID) bool { return known.Has(uid) || l.cfg.Known(uid) }
}
