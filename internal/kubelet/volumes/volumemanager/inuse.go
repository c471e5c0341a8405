package volumemanager

import (
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// InUse returns the sorted value of Node.status.volumesInUse: the attachable volumes that the node
// uses or is about to use. A volume is listed from before its setup until it is completely torn
// down. known is false until Run has found the volumes on disk: an empty list would let the cluster
// detach them.
func (m *Manager) InUse() (names []v1.UniqueVolumeName, known bool) {
	select {
	case <-m.reconstructed:
	default:
		return nil, false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.inUseLocked(), true
}

func (m *Manager) inUseLocked() []v1.UniqueVolumeName {
	var names []v1.UniqueVolumeName
	for _, st := range m.mu.pods {
		names = append(names, st.attachable...)
		for _, v := range st.volumes {
			if v.inUse != "" {
				names = append(names, v.inUse)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// notifyInUseLocked calls Config.InUseChanged if the result of InUse has changed.
func (m *Manager) notifyInUseLocked() {
	now := m.inUseLocked()
	if !slices.Equal(now, m.mu.inUse) {
		m.mu.inUse = now
		m.cfg.InUseChanged()
	}
}

// reserveLocked records the volumes that a pod is about to use, and blocks the volumes that the pod may not use
// yet. It reserves ReadWriteOncePod volumes immediately, so that only one of two concurrent pods gets them.
func (m *Manager) reserveLocked(st *podState, resolved []resolution) {
	if st.intent != intentMount {
		return // Unmount was called meanwhile; entries recorded now would never be removed
	}
	st.attachable = nil
	st.blocked = false
	for i := range resolved {
		r := &resolved[i]
		if r.volume == nil {
			continue
		}
		if r.volume.InUse != "" {
			st.attachable = append(st.attachable, r.volume.InUse)
		}
		if _, exists := st.volumes[r.id]; exists || !r.volume.OncePod {
			continue
		}
		if other := m.otherUserLocked(r.volume.PV.Name, st.uid); other != nil {
			st.blocked = true
			r.blocked = fmt.Errorf("%s: volume uses the ReadWriteOncePod access mode and is already in use by another pod, %s", podvolumes.Describe(r.name), other.object())
			continue
		}
		st.volumes[r.id] = initialState(r.volume)
	}

	m.notifyInUseLocked()
	// An attachable volume must wait until the Node's status lists it; see Config.Reported.
	for i := range resolved {
		r := &resolved[i]
		attachable := r.volume != nil && r.volume.InUse != ""
		if attachable && r.blocked == nil && !m.cfg.Reported(r.volume.InUse) {
			r.blocked = &unreportedError{r.name}
		}
	}
}

// initialState returns the state of a volume before it is set up.
func initialState(v *podvolumes.Volume) volumeState {
	state := volumeState{inUse: v.InUse, size: v.ClaimedSize(), plugin: pluginOf(v), group: v.ExtraGroup}
	if v.PV != nil {
		state.pv = v.PV.Name
	}
	return state
}

// otherUserLocked returns a pod other than uid that uses a PersistentVolume, or nil.
func (m *Manager) otherUserLocked(pv string, uid types.UID) *podState {
	for _, st := range m.mu.pods {
		if st.uid == uid {
			continue
		}
		for _, v := range st.volumes {
			if v.pv == pv {
				return st
			}
		}
	}
	return nil
}

// unblockLocked retries the pods that are waiting for another pod's volume.
func (m *Manager) unblockLocked() {
	for _, st := range m.mu.pods {
		if st.blocked {
			m.requestLocked(st)
		}
	}
}

// object names the pod in messages.
func (st *podState) object() health.Object {
	if st.name.Name != "" {
		return health.Pod(st.name.Namespace, st.name.Name)
	}
	return health.Object{Kind: "Pod", Name: "with UID " + string(st.uid)}
}

// An unreportedError means that the Node's status does not list a volume as in use yet.
type unreportedError struct{ volume string }

func (e *unreportedError) Error() string {
	return fmt.Sprintf("waiting for the node status to report %s in use", podvolumes.Describe(e.volume))
}

// Is matches podvolumes.ErrWaiting, since the condition resolves itself.
func (e *unreportedError) Is(target error) bool { return target == podvolumes.ErrWaiting }
