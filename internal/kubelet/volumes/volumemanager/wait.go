package volumemanager

import (
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// WaitForMount adds a pod to the desired state and waits until the volumes that it uses are mounted. If
// ctx is done first, the error explains each missing volume, and matches podvolumes.ErrWaiting if
// an API object is missing. Mounting continues in the background. The call is cheap for a pod whose
// volumes are mounted.
func (m *Manager) WaitForMount(ctx context.Context, pod *v1.Pod) error {
	if err := m.awaitReconstruction(ctx); err != nil {
		return err
	}
	m.mu.Lock()
	st := m.stateLocked(pod.UID)
	before := st.pod
	firstRequest := before == nil || st.intent != intentMount
	st.pod = pod
	st.name = types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}
	st.intent = intentMount
	st.sweep = false
	changed := firstRequest || !sameContent(before, pod)
	volumesChanged := firstRequest
	if changed && !firstRequest {
		volumesChanged = !sameVolumes(before, pod)
	}
	m.mu.Unlock()

	if changed {
		// Acquire comes first, so that the pod's API objects are being fetched when the attempt starts.
		m.cfg.Cache.Acquire(pod)
		m.mu.Lock()
		m.requestLocked(st)
		// Wait only for a change of the volumes. A change of their content is applied in the background.
		if volumesChanged {
			st.mustReach = st.generation
		}
		m.mu.Unlock()
	}

	mounted := func() bool { return st.phase() == phaseMounted }
	if err := m.wait(ctx, st, mounted); err != nil {
		return err
	}
	// The check follows the wait, since a mount can be lost while the pod waits for another volume.
	m.checkMounts(st)
	return m.wait(ctx, st, mounted)
}

// checkMounts returns a pod to phaseMounting if a volume that was a mount point no longer is one. A new
// container would otherwise get an empty directory of the node's disk.
func (m *Manager) checkMounts(st *podState) {
	var ids []podvolumes.ID
	m.mu.Lock()
	for id, v := range st.volumes {
		if v.mounted {
			ids = append(ids, id)
		}
	}
	m.mu.Unlock()

	for _, id := range ids {
		if m.cfg.Mounts.Mounted(st.uid, id) {
			continue
		}
		m.cfg.Log.Warn("volume is no longer mounted; setting it up again", "podUID", st.uid, "volume", id.Dir)
		m.mu.Lock()
		if v, ok := st.volumes[id]; ok {
			v.mounted = false
			v.verified = false
			v.complete = false
			st.volumes[id] = v
			m.requestLocked(st)
			st.mustReach = st.generation
		}
		m.mu.Unlock()
	}
}

// Unmount removes a pod from the desired state and waits until its volumes are torn down. If ctx is
// done first, the teardown continues in the background. The caller must ensure that none of the pod's
// containers is running.
func (m *Manager) Unmount(ctx context.Context, uid types.UID) error {
	if err := m.awaitReconstruction(ctx); err != nil {
		return err
	}
	m.mu.Lock()
	st := m.stateLocked(uid)
	if st.intent != intentUnmount {
		m.requestUnmountLocked(st)
	}
	m.mu.Unlock()
	return m.wait(ctx, st, func() bool { return st.phase() == phaseGone })
}

// requestUnmountLocked marks a pod for unmounting.
func (m *Manager) requestUnmountLocked(st *podState) {
	st.intent = intentUnmount
	st.pod = nil
	st.attachable = nil
	st.plugins = nil
	st.blocked = false
	m.requestLocked(st)
}

// awaitReconstruction waits until the actual state has been reconstructed.
func (m *Manager) awaitReconstruction(ctx context.Context) error {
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
		return fmt.Errorf("%w: %w", podvolumes.ErrInProgress, cause)
	}
	return &waitError{err, cause}
}

// waitError is returned when a wait is abandoned. It matches both the volume error and the
// context's, but prints only the volume error, since the wait itself is of no interest to users.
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

// RetryCSI ends the backoff of the pods that have a CSI volume, because a driver has registered. It
// never blocks.
func (m *Manager) RetryCSI() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, st := range m.mu.pods {
		for id := range st.volumes {
			if id.Kind == podvolumes.CSI && st.err != nil {
				m.requestLocked(st)
				break
			}
		}
	}
}

// Problems returns the pods whose mount or unmount is failing, and the operations that are stuck.
func (m *Manager) Problems() []health.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	var problems []health.Problem
	for _, st := range m.mu.pods {
		for _, running := range st.inFlightLocked() {
			if time.Since(running.since) >= stuckAfter {
				problems = append(problems, health.Problem{
					Code:     health.MountFailed,
					Severity: health.Error,
					Object:   st.object(),
					Message:  (&stuckError{running}).Error(),
					Hint:     "repair the disk or server, and the operation continues",
					Since:    running.since,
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
				Since:    st.failingSince,
			})
		}
	}
	return problems
}

// Paths returns the host path of each set-up filesystem volume of a pod, by volume name.
func (m *Manager) Paths(uid types.UID) map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	paths := map[string]string{}
	if st := m.mu.pods[uid]; st != nil {
		for name, id := range st.names {
			if v := st.volumes[id]; v.isSetUp() && !id.Block {
				paths[name] = v.path
			}
		}
	}
	return paths
}

// IsLost reports whether a volume that a pod still has is no longer at its path, because it was unmounted.
func (m *Manager) IsLost(uid types.UID, volume string) bool {
	var id podvolumes.ID
	var have volumeState
	var exists bool
	m.mu.Lock()
	if st := m.mu.pods[uid]; st != nil {
		id = st.names[volume]
		have, exists = st.volumes[id]
	}
	m.mu.Unlock()
	return exists && (!have.isSetUp() || have.mounted && !m.cfg.Mounts.Mounted(uid, id))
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
// the label is for writable local volumes, and for writable CSI volumes whose filesystem stores
// labels. Relabel does not cover the kinds that are private to the pod, such as emptyDir, which always
// get the label.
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

// Groups returns, sorted, the supplemental groups that a pod's PersistentVolumes give to its containers.
func (m *Manager) Groups(uid types.UID) []int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	var groups []int64
	if st := m.mu.pods[uid]; st != nil {
		for _, v := range st.volumes {
			if v.group != nil {
				groups = append(groups, *v.group)
			}
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// Devices returns each set-up block volume of a pod, by volume name.
func (m *Manager) Devices(uid types.UID) map[string]podvolumes.Device {
	m.mu.Lock()
	defer m.mu.Unlock()
	devices := map[string]podvolumes.Device{}
	if st := m.mu.pods[uid]; st != nil {
		for name, id := range st.names {
			if v := st.volumes[id]; v.isSetUp() && id.Block {
				devices[name] = podvolumes.Device{Path: v.path, ReadOnly: v.readOnly}
			}
		}
	}
	return devices
}

// SubPath bind mounts a subPath of a mounted volume for one volume mount of a container, and
// returns its host path. The mount lasts until the pod's volumes are unmounted. If ctx is done
// first, the binding continues and a later call for the same subPath joins it. The Manager fills in
// spec's VolumeDir, VolumePath, ReadOnly, Source and Content.
func (m *Manager) SubPath(ctx context.Context, spec podvolumes.SubPath) (string, error) {
	m.mu.Lock()
	st := m.mu.pods[spec.PodUID]
	if st != nil && st.intent == intentMount {
		id := st.names[spec.Volume]
		have := st.volumes[id]
		spec.VolumeDir = id.Dir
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
