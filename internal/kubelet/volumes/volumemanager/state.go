package volumemanager

import (
	"maps"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// An intent is the desired state of a pod's volumes.
type intent int

const (
	intentNone    intent = iota // found on disk, with no request yet: leave alone
	intentMount                 // mount, and refresh the content
	intentUnmount               // unmount
)

// podState is the desired and actual state of one pod. Manager.mu guards it.
//
//	found on disk
//	     │
//	     ▼      WaitForMount
//	 undecided ─────────────────► mounting ◄──┐
//	     │                          │  ▲      │
//	     │              all mounted ▼  │ spec │
//	     │ Sweep,                 mounted     │ WaitForMount
//	     │ Unmount                  │         │
//	     │                  Unmount ▼         │
//	     └──────────────────────► unmounting ─┘
//	                                │
//	                   nothing left ▼
//	                              gone (the UID may return as a new pod)
//
// A change of the spec's volumes, or a lost mount, leads from mounted back to mounting. Unmount also
// leads from mounting to unmounting. A failed attempt leaves the phase unchanged and is retried. If the
// desired state changes during an attempt, that attempt finishes first and the next starts
// immediately. Stopping the Manager changes no phase.
type podState struct {
	uid  types.UID
	name types.NamespacedName // empty for a pod that was only found on disk

	// Desired.
	intent     intent
	pod        *v1.Pod                  // latest spec; nil unless intent is intentMount
	sweep      bool                     // also remove the pod's directory after unmounting
	generation uint64                   // incremented on every request
	attachable []v1.UniqueVolumeName    // attachable volumes that the pod needs
	plugins    map[podvolumes.ID]string // the plugin of each volume that the pod needs, if known

	// Actual.
	volumes  map[podvolumes.ID]volumeState
	names    map[string]podvolumes.ID        // by volume name
	bindings map[podvolumes.SubPath]*binding // subPath bind mounts in progress

	// Progress.
	mustReach    uint64        // the generation that WaitForMount waits for
	reached      uint64        // the generation of the last fully successful attempt
	err          error         // error of the last attempt, if any
	failingSince time.Time     // start of the current series of failures
	failures     int           // number of consecutive failures
	blocked      bool          // the last attempt needed a volume that another pod uses
	due          time.Time     // time of the next attempt; zero means only on request
	busy         bool          // a goroutine is reconciling the pod
	operations   []*operation  // the steps that are being performed
	gone         bool          // the pod has been removed from Manager.mu.pods
	changed      chan struct{} // closed and replaced after every attempt

	stale         []string  // why mounted volumes cannot be updated, as last reported
	staleReported time.Time // when that was
}

// volumeState is the actual state of one volume.
type volumeState struct {
	path     string // host path that containers mount
	readOnly bool
	source   string              // see podvolumes.SubPath.Source
	complete bool                // usable as is, without its API objects
	verified bool                // set up by this process, not merely found on disk
	mounted  bool                // a mount point when it was set up or found; see checkMounts
	size     int64               // bytes: its claim's size when this process first set it up, or that of the last expansion
	plugin   string              // see pluginName
	pv       string              // name of its PersistentVolume, if any
	inUse    v1.UniqueVolumeName // see podvolumes.Volume
	group    *int64              // see podvolumes.Volume.ExtraGroup
	hostPath *podvolumes.Volume  // the volume as it was set up, if it is a hostPath or local; see CheckHostPath
}

// isSetUp reports whether the volume's path has its data. A directory that was merely found on disk may be an empty mount point.
func (v volumeState) isSetUp() bool { return v.verified || v.complete }

// A phase is a state in the diagram of podState.
type phase string

const (
	phaseUndecided  phase = "undecided"
	phaseMounting   phase = "mounting"
	phaseMounted    phase = "mounted"
	phaseUnmounting phase = "unmounting"
	phaseGone       phase = "gone"
)

func (st *podState) phase() phase {
	switch {
	case st.gone:
		return phaseGone
	case st.intent == intentUnmount:
		return phaseUnmounting
	case st.intent == intentNone:
		return phaseUndecided
	case st.reached < st.mustReach:
		return phaseMounting
	default:
		return phaseMounted
	}
}

// stateLocked returns a pod's state, which it creates if the pod is unknown.
func (m *Manager) stateLocked(uid types.UID) *podState {
	st := m.mu.pods[uid]
	if st == nil {
		st = &podState{uid: uid, volumes: map[podvolumes.ID]volumeState{}, names: map[string]podvolumes.ID{}, bindings: map[podvolumes.SubPath]*binding{}, changed: make(chan struct{})}
		m.mu.pods[uid] = st
	}
	return st
}

// requestLocked starts a new generation and makes the pod due now.
func (m *Manager) requestLocked(st *podState) {
	st.generation++
	st.failures = 0
	st.due = time.Now()
	m.wake.Notify()
}

// broadcast wakes the goroutines that wait for the pod.
func (st *podState) broadcast() {
	close(st.changed)
	st.changed = make(chan struct{})
}

// sameVolumes reports whether two versions of a pod use the same volumes.
func sameVolumes(a, b *v1.Pod) bool {
	return equality.Semantic.DeepEqual(maps.Collect(podvolumes.Used(a)), maps.Collect(podvolumes.Used(b)))
}

// sameContent reports whether two versions of a pod yield the same downward API files and refer to
// the same objects.
func sameContent(a, b *v1.Pod) bool {
	if a == b {
		return true
	}
	return maps.Equal(a.Labels, b.Labels) && maps.Equal(a.Annotations, b.Annotations) && equality.Semantic.DeepEqual(a.Spec, b.Spec)
}
