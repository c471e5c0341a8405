package desired

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A Kind describes the contents of a delivery.
type Kind int

// The kinds of delivery.
const (
	// Full is the source's complete set of pods. A pod that is not in it was removed.
	Full Kind = iota
	// Delta contains the changes since the source's last delivery: new and changed pods, each once,
	// and removed ones. A pod that was removed and added again under the same UID appears only in
	// Pods.
	Delta
	// Restored contains checkpointed pods of a source that has not reported yet. It does not mark the
	// source as seen.
	Restored
)

// A Delivery is one message from a source. The receiver may retain its pods but must not modify
// them.
type Delivery struct {
	Source string
	Kind   Kind
	Pods   []*corev1.Pod
	// Removed lists the pods that a Delta removes.
	Removed []types.UID
	// Locations contains the origin of each of Pods for messages, such as web.yaml:3. If nil, messages
	// use the UID.
	Locations []string
}

// location returns the origin of the i'th pod, or "".
func (d Delivery) location(i int) string {
	if i < len(d.Locations) {
		return d.Locations[i]
	}
	return ""
}
