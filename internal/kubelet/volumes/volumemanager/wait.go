package volumemanager

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// WaitForMount adds a pod to the desired state and waits until all of its volumes are mounted. If
// ctx is done first, the error explains each missing volume, and matches podvolumes.ErrWaiting if
// an API object is missing. Mounting continues in the background. The call is cheap for a pod whose
// volumes are mounted.
func (m *Manager) WaitForMount(ctx context.Context, pod *v1.Pod) error {
	if err := m.ready(ctx); err != nil {
		return err
	}
	m.mu.Lock()
	st := m.stateLocked(pod.UID)
	before := st.pod
	fresh := before == nil || st.intent != intentMount
	st.pod = pod
	st.intent = intentMount
	st.sweep = false
	changed := fresh || !sameContent(before, pod)
	mounts := fresh
	if changed && !fresh {
		mounts = !sameVolumes(before, pod)
	}
	m.mu.Unlock()

	if changed {
		m.cfg.Cache.Acquire(pod) // first, so that the objects are being fetched when the attempt starts
		m.mu.Lock()
		m.requestLocked(st)
		if mounts {
			st.mustReach = st.generation
		}
		m.mu.Unlock()
	}
	return m.wait(ctx, st, func() bool { return st.phase() == phaseMounted })
}

// Unmount removes a pod from the desired state and waits until its volumes are torn down. If ctx is
// done first, that continues in the background. The caller must ensure that none of the pod's
// containers is running.
func (m *Manager) Unmount(ctx context.Context, uid types.UID) error {
	if err := m.ready(ctx); err != nil {
		return err
	}
	m.mu.Lock()
	st := m.stateLocked(uid)
	if st.intent != intentUnmount {
		m.dropLocked(st)
	}
	m.mu.Unlock()
	return m.wait(ctx, st, func() bool { return st.phase() == phaseGone })
}

// dropLocked marks a pod for unmounting.
func (m *Manager) dropLocked(st *podState) {
	st.intent = intentUnmount
	st.pod = nil
	st.uses = nil
	st.blocked = false
	m.requestLocked(st)
}

// ready waits until the actual state has been reconstructed.
func (m *Manager) ready(ctx context.Context) error {
	select {
	case <-m.reconstructed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for volume reconstruction: %w", context.Cause(ctx))
	}
}

// wait blocks until done returns true or ctx is done. done is called with the lock held.
func (m *Manager) wait(ctx context.Context, st *podState, done func() bool) error {
	for {
		m.mu.Lock()
		if done() {
			m.mu.Unlock()
			return nil
		}
		changed := st.changed
		m.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return m.waitErr(st, context.Cause(ctx))
		}
	}
}

// waitErr returns why a pod's volumes have not reached their desired state.
func (m *Manager) waitErr(st *podState, cause error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	err := podvolumes.Join(append(st.stuckLocked(), st.err)...)
	if err == nil {
		return fmt.Errorf("volume operations are in progress: %w", cause)
	}
	return &waitError{err, cause}
}

// waitError is returned when a wait is abandoned. It matches both the volume error and the
// context's, but prints only the former, since the wait itself is of no interest to users.
type waitError struct{ err, cause error }

func (s *waitError) Error() string   { return s.err.Error() }
func (s *waitError) Unwrap() []error { return []error{s.err, s.cause} }

// Trigger refreshes a pod's volumes now, because one of its API objects has changed. It never
// blocks, and ignores a pod that is not in the desired state.
func (m *Manager) Trigger(uid types.UID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if st := m.mu.pods[uid]; st != nil && st.intent == intentMount {
		m.requestLocked(st)
	}
}

// Problems returns the pods whose mount or unmount is failing, and the operations that are stuck.
func (m *Manager) Problems() []health.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	var problems []health.Problem
	for _, st := range m.mu.pods {
		for _, d := range st.inFlightLocked() {
			if time.Since(d.since) >= stuckAfter {
				problems = append(problems, health.Problem{
					Code:     health.MountFailed,
					Severity: health.Error,
					Object:   st.object(),
					Message:  (&stuckError{d}).Error(),
					Hint:     "repair the disk or server, and the operation continues",
					Since:    d.since,
				})
			}
		}
		if st.err != nil {
			problems = append(problems, health.Problem{
				Code:     health.MountFailed,
				Severity: health.Error,
				Object:   st.object(),
				Message:  st.err.Error(),
				Hint:     "remove the cause; the node keeps retrying",
				Since:    st.failing,
			})
		}
	}
	return problems
}

// Paths returns the host path of each mounted filesystem volume of a pod, by volume name.
func (m *Manager) Paths(uid types.UID) map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	paths := map[string]string{}
	if st := m.mu.pods[uid]; st != nil {
		for name, id := range st.names {
			if v, ok := st.volumes[id]; ok && v.path != "" && !id.Block {
				paths[name] = v.path
			}
		}
	}
	return paths
}

// ReadOnly reports whether a pod's volume is read-only as a whole. Some runtimes remount such a
// volume writable unless the container's mount is read-only too.
func (m *Manager) ReadOnly(uid types.UID, volume string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	st := m.mu.pods[uid]
	return st != nil && st.volumes[st.names[volume]].readOnly
}

// Relabel reports whether the runtime must give a pod's volume the pod's SELinux label. As upstream,
// that applies to writable local volumes, and to writable CSI volumes whose filesystem stores
// labels. It does not cover the kinds that are private to the pod, which always get the label.
func (m *Manager) Relabel(uid types.UID, volume string) (bool, error) {
	var id podvolumes.ID
	var have volumeState
	m.mu.Lock()
	if st := m.mu.pods[uid]; st != nil {
		id = st.names[volume]
		have = st.volumes[id]
	}
	m.mu.Unlock()
	switch {
	case have.readOnly:
		return false, nil
	case id.Kind == podvolumes.CSI && m.cfg.StoresLabels != nil:
		return m.cfg.StoresLabels(have.path)
	default:
		return id.Kind == podvolumes.Local, nil
	}
}

// Devices returns each set-up block volume of a pod, by volume name.
func (m *Manager) Devices(uid types.UID) map[string]podvolumes.Device {
	m.mu.Lock()
	defer m.mu.Unlock()
	devices := map[string]podvolumes.Device{}
	if st := m.mu.pods[uid]; st != nil {
		for name, id := range st.names {
			if v, ok := st.volumes[id]; ok && v.path != "" && id.Block {
				devices[name] = podvolumes.Device{Path: v.path, ReadOnly: v.readOnly}
			}
		}
	}
	return devices
}

// SubPath bind mounts a subPath of a mounted volume for one volume mount of a container, and
// returns its host path. The mount lasts until the pod's volumes are unmounted. If ctx is done
// first, the binding continues and a later call for the same subPath joins it. The Manager fills in
// spec's VolumePath, ReadOnly, Source and Content.
func (m *Manager) SubPath(ctx context.Context, spec podvolumes.SubPath) (string, error) {
	m.mu.Lock()
	st := m.mu.pods[spec.PodUID]
	if st != nil && st.intent == intentMount {
		id := st.names[spec.Volume]
		have := st.volumes[id]
		spec.VolumePath = have.path
		spec.ReadOnly = have.readOnly
		spec.Source = have.source
		spec.Content = id.Kind.HasContent()
	}
	if spec.VolumePath == "" {
		m.mu.Unlock()
		return "", fmt.Errorf("%s: the volume is not mounted", describeSubPath(spec))
	}

	p := st.bindings[spec]
	if p == nil {
		p = &binding{spec: spec, since: time.Now(), done: make(chan struct{})}
		st.bindings[spec] = p
		m.wake.Notify()
	}
	m.mu.Unlock()
	select {
	case <-p.done:
		return p.path, p.err
	case <-ctx.Done():
		return "", fmt.Errorf("%w: %w", &stuckError{operation{describeSubPath(spec), p.since}}, context.Cause(ctx))
	}
}
