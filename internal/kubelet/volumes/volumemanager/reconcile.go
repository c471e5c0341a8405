package volumemanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	firstRetry = 500 * time.Millisecond // backoff after the first failure
	// firstWaitingRetry and maxWaitingRetry bound the backoff while a pod waits for an API object.
	firstWaitingRetry = 20 * time.Millisecond
	maxWaitingRetry   = 5 * time.Second
	// slowAfter is how long a pod may occupy one of the Config.Parallel worker slots. After that, its
	// attempt continues without a slot.
	slowAfter = 5 * time.Second
	// shutdownTimeout is how long Run waits for hung operations.
	shutdownTimeout = 5 * time.Second
)

// Run reconciles volumes until ctx is done and every operation has finished. An operation that
// hangs in the kernel cannot be cancelled; after a few seconds Run returns an error that names its
// pod. Run does not unmount anything on return.
func (m *Manager) Run(ctx context.Context) error {
	m.reconstruct(ctx)
	close(m.reconstructed)
	m.mu.Lock()
	m.notifyInUseLocked()
	m.mu.Unlock()

	var work sync.WaitGroup
	slots := make(chan struct{}, m.cfg.Parallel)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		timer.Reset(m.startDue(ctx, &work, slots))
		select {
		case <-ctx.Done():
		case <-m.wake:
		case <-timer.C:
		}
	}
	return m.awaitOperations(&work)
}

// awaitOperations waits for the operations in flight.
func (m *Manager) awaitOperations(work *sync.WaitGroup) error {
	done := make(chan struct{})
	go func() { // outlives Run only if an operation does
		work.Wait()
		close(done)
	}()
	timer := time.NewTimer(shutdownTimeout)
	defer timer.Stop()
	select {
	case <-done:
		return nil
	case <-timer.C:
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var hanging []string
	for _, st := range m.mu.pods {
		for _, running := range st.inFlightLocked() {
			hanging = append(hanging, fmt.Sprintf("%s: %s", st.object(), running.what))
		}
	}
	slices.Sort(hanging)
	return fmt.Errorf("abandoning hung volume operations: %s", strings.Join(hanging, "; "))
}

// reconstruct loads the actual state from disk. Errors are harmless: setting up an existing volume
// is idempotent, and Sweep later removes leftovers.
func (m *Manager) reconstruct(ctx context.Context) {
	found, err := m.cfg.Dirs.Found(ctx)
	if err != nil && ctx.Err() == nil {
		m.cfg.Log.Error("cannot list all existing volumes", "err", err)
	}
	m.metrics.observeReconstruction(found, err)
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, f := range found {
		st := m.stateLocked(f.PodUID)
		st.volumes[f.ID] = volumeState{
			path: f.Path, readOnly: f.ReadOnly, complete: f.Complete, mounted: m.cfg.Mounts.Mounted(f.PodUID, f.ID),
			pv: f.PV, inUse: f.InUse, plugin: pluginName(f.Kind, f.Driver),
		}
		if f.Name != "" {
			st.names[f.Name] = f.ID
		}
	}
}

// startDue starts pending subPath binds, and reconciles due pods while worker slots are free. It
// returns the delay until the next pod is due.
func (m *Manager) startDue(ctx context.Context, work *sync.WaitGroup, slots chan struct{}) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	next := time.Hour
	for _, st := range m.mu.pods {
		for _, p := range st.bindings {
			if !p.started {
				p.started = true
				work.Go(func() { m.bindSubPath(ctx, st, p) })
			}
		}
		waitsForBindings := st.intent == intentUnmount && len(st.bindings) > 0
		if st.busy || st.due.IsZero() || waitsForBindings {
			continue // the operation in flight wakes the loop when it finishes
		}
		if wait := st.due.Sub(now); wait > 0 {
			next = min(next, wait)
			continue
		}
		select {
		case slots <- struct{}{}:
		default:
			continue // releasing a slot wakes the loop
		}
		st.busy = true
		work.Go(func() { m.work(ctx, st, slots) })
	}
	return next
}

// work reconciles one pod and releases its worker slot, early if the pod is slow.
func (m *Manager) work(ctx context.Context, st *podState, slots chan struct{}) {
	release := sync.OnceFunc(func() {
		<-slots
		m.wake.Notify()
	})
	slowTimer := time.AfterFunc(slowAfter, func() {
		release()
		m.logSlow(st)
	})
	defer release()
	defer slowTimer.Stop()
	m.reconcile(ctx, st)
}

// reconcile makes one attempt to bring a pod to its desired state.
func (m *Manager) reconcile(ctx context.Context, st *podState) {
	m.mu.Lock()
	generation := st.generation
	want := st.intent
	sweep := st.sweep
	pod := st.pod
	names := maps.Clone(st.names)
	m.mu.Unlock()

	var resolved []resolution
	if want == intentMount {
		resolved = m.resolve(ctx, pod, names)
	}
	m.mu.Lock()
	if want == intentMount && st.intent == intentMount {
		m.reserveLocked(st, resolved)
		st.plugins = desiredPlugins(resolved, st.volumes)
	}

	actual := maps.Clone(st.volumes)
	m.mu.Unlock()
	steps, errs := plan(want, sweep, resolved, actual)

	var work sync.WaitGroup
	for _, sequence := range sequences(steps) {
		work.Go(func() { m.applySequence(ctx, st, want, sequence, actual) })
	}
	work.Wait()
	for _, s := range steps {
		if s.op != retain {
			errs = append(errs, s.err)
		}
	}
	m.finishAttempt(ctx, st, generation, want, podvolumes.Join(errs...))
	if ctx.Err() == nil {
		m.reportStale(st, steps)
	}
}

// applySequence performs steps in order, and stores each failure in its step. before is the actual state at
// the start of the attempt.
func (m *Manager) applySequence(ctx context.Context, st *podState, want intent, steps []*step, before map[podvolumes.ID]volumeState) {
	failed := false
	for _, s := range steps {
		if failed && s.op == removePod {
			return // the pod's directory is removed only if every earlier step has succeeded
		}
		if !m.hasIntent(st, want) {
			return // the desired state has changed
		}
		if s.op == grow && (m.cfg.Grower == nil || !m.isVerified(st, s.id)) {
			continue // A failed setUp has reported its own error.
		}
		start := time.Now()
		err := m.apply(ctx, st, *s)
		m.metrics.observeStep(*s, before[s.id], start, err)
		if err == nil || s.op == grow && s.volume.GrowthOptional {
			continue // The Grower reports a failed expansion, and the next attempt repeats it.
		}
		s.err = err
		failed = true
		if s.op == cleanSubPaths {
			return // a volume with a mounted subPath cannot be torn down
		}
	}
}

// hasIntent reports whether a pod's intent is still want.
func (m *Manager) hasIntent(st *podState, want intent) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return st.intent == want
}

// resolve resolves the volumes that a pod uses against the API. names contains the IDs of the existing
// volumes. A volume that cannot be resolved gets its ID from names, or the zero ID if it is not listed.
func (m *Manager) resolve(ctx context.Context, pod *v1.Pod, names map[string]podvolumes.ID) []resolution {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.ResolveTimeout)
	defer cancel()
	host := m.cfg.Host()
	var all []resolution
	for _, v := range podvolumes.Used(pod) {
		if podvolumes.ByRuntime(v) {
			continue
		}
		start := time.Now()
		volume, err := podvolumes.Resolve(ctx, pod, v, m.cfg.Objects, host)
		if err != nil {
			kind, declared := podvolumes.KindOf(v)
			if declared { // Upstream reads a ConfigMap or a Secret as part of the mount.
				m.metrics.observe(pluginName(kind, ""), "volume_mount", start, err)
			}
			all = append(all, resolution{name: v.Name, id: names[v.Name], kind: kind, err: err})
			continue
		}
		all = append(all, resolution{name: v.Name, id: volume.ID, volume: &volume})
	}
	return all
}

// apply performs one step and updates the actual state.
func (m *Manager) apply(ctx context.Context, st *podState, s step) error {
	running := m.beginOperation(st, s.String())
	defer m.endOperation(st, running)
	ctx = podvolumes.WithProgress(ctx, func() { m.recordProgress(running) })
	switch s.op {
	case setUp:
		// A setup that fails may have taken effect. The volume must then be torn down, and stay
		// attached until it is.
		m.addVolume(st, s.volume)
		path, err := m.cfg.Mounts.SetUp(ctx, s.volume)
		if err != nil {
			return err
		}
		mounted := m.cfg.Mounts.Mounted(st.uid, s.id)
		m.update(st, s.id, func(before volumeState) volumeState {
			now := initialState(s.volume)
			now.path = path
			now.readOnly = s.volume.ReadOnly
			now.complete = s.id.Kind.UsableOffline()
			now.verified = true
			now.mounted = mounted || before.mounted
			now.size = cmp.Or(before.size, now.size)
			if s.volume.ReadOnlyByPod {
				now.source = s.volume.HostPath
			}
			if s.id.Kind == podvolumes.HostPath || s.id.Kind == podvolumes.Local {
				now.hostPath = s.volume
			}
			return now
		})
		m.recordName(st, s.name, s.id)
	case grow:
		if err := m.cfg.Grower.Grow(ctx, s.volume); err != nil {
			return err
		}
		m.update(st, s.id, func(v volumeState) volumeState {
			v.size = s.volume.GrowTo
			return v
		})
	case retain:
		m.recordName(st, s.name, s.id)
		if s.err != nil {
			m.cfg.Log.Debug("cannot update volume; keeping its content", "podUID", st.uid, "volume", s.name, "err", s.err)
		}
	case cleanSubPaths:
		return m.cfg.SubPaths.CleanSubPaths(ctx, st.uid)
	case tearDown:
		// A teardown that fails may have taken effect, and a static pod may return with the same UID.
		m.update(st, s.id, func(v volumeState) volumeState {
			v.verified = false
			v.complete = false
			return v
		})
		if err := m.cfg.Mounts.TearDown(ctx, st.uid, s.id); err != nil {
			return err
		}
		m.mu.Lock()
		delete(st.volumes, s.id)
		m.mu.Unlock()
	case removePod:
		return m.cfg.Dirs.RemovePod(ctx, st.uid)
	}
	return nil
}

// addVolume adds a volume to the actual state, unless it is there.
func (m *Manager) addVolume(st *podState, v *podvolumes.Volume) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, exists := st.volumes[v.ID]; !exists {
		st.volumes[v.ID] = initialState(v)
	}
}

// update replaces the actual state of a volume with the result of change.
func (m *Manager) update(st *podState, id podvolumes.ID, change func(volumeState) volumeState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	st.volumes[id] = change(st.volumes[id])
}

func (m *Manager) isVerified(st *podState, id podvolumes.ID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return st.volumes[id].verified
}

// recordName records which volume a name in the pod's spec refers to.
func (m *Manager) recordName(st *podState, name string, id podvolumes.ID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	st.names[name] = id
}

// finishAttempt records the result of an attempt and schedules the next.
func (m *Manager) finishAttempt(ctx context.Context, st *podState, generation uint64, want intent, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	st.busy = false
	defer st.broadcast()
	defer m.wake.Notify() // the pod may be due again, and a slow pod has no slot left whose release would wake the loop
	m.notifyInUseLocked()
	if ctx.Err() != nil {
		return
	}

	m.logLocked(st, err)
	if st.err == nil {
		st.failingSince = time.Now()
	}
	st.err = err
	switch {
	case st.generation != generation || st.intent != want:
		st.due = time.Now() // the desired state changed during the attempt
	case err != nil:
		st.failures++
		st.due = time.Now().Add(m.backoff(st.failures, err))
	case want == intentUnmount:
		st.gone = true
		delete(m.mu.pods, st.uid)
		m.cfg.Cache.Release(st.uid)
		m.unblockLocked()
		return
	default:
		st.failures = 0
		st.due = m.nextRefresh(st)
	}
	if err == nil && want == intentMount {
		st.reached = generation
	}
}

// backoff returns the delay after the given number of consecutive failures.
func (m *Manager) backoff(failures int, err error) time.Duration {
	if errors.Is(err, podvolumes.ErrWaiting) {
		// Typically the API server's caches have not seen the new pod yet, and it briefly rejects
		// the token request.
		return retry.JitteredBackoff(failures, firstWaitingRetry, min(m.cfg.MaxRetry, maxWaitingRetry))
	}
	return retry.JitteredBackoff(failures, firstRetry, m.cfg.MaxRetry)
}

// nextRefresh returns when to refresh the content of a pod's volumes, or zero if none has refreshable
// content. Pods are spread over the period by UID.
func (m *Manager) nextRefresh(st *podState) time.Time {
	for id := range st.volumes {
		if id.Kind.RequiresRemount() && st.intent == intentMount {
			return notify.Slot(string(st.uid), time.Now(), m.cfg.Period)
		}
	}
	return time.Time{}
}

// logLocked logs a new or changed error for a pod, and its recovery.
func (m *Manager) logLocked(st *podState, err error) {
	log := m.cfg.Log.With("podUID", st.uid)
	if st.name.Name != "" {
		log = log.With("pod", st.name.String())
	}
	switch {
	case err == nil && st.err != nil:
		log.Info("volume reconciliation recovered")
	case err != nil && (st.err == nil || st.err.Error() != err.Error()):
		log.Warn("cannot reconcile volumes; retrying", "err", err)
	}
}
