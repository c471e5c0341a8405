package observed

import "k8s.io/apimachinery/pkg/types"

// An Event reports that a pod's cache entry has changed. It carries no state: the receiver reads
// the cache, which is updated first.
type Event struct {
	UID  types.UID
	Kind EventKind
}

// An EventKind describes how a pod changed.
type EventKind string

// The event kinds. Undelivered events for one pod are coalesced, and the last kind wins.
const (
	PodChanged EventKind = "changed" // a sandbox or container was added, was removed or changed state
	PodGone    EventKind = "gone"    // the pod no longer exists in the runtime
)
