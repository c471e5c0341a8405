package workload

import (
	"cmp"
	"errors"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// ErrBacklog is the reason for which a standalone node rejects further pods of a controller.
var ErrBacklog = errors.New("too many pods of its controller already wait for a place on the node")

// IsBacklog reports whether the message of a controller's event is about [ErrBacklog].
func IsBacklog(message string) bool { return strings.Contains(message, ErrBacklog.Error()) }

// A Share counts a workload's pods.
type Share struct{ Bound, Pending int }

// Shares describes how the workloads of one node divide it.
type Shares map[Key]Share

// Count returns the shares of the pods that have not ended and are not terminating.
func Count(pods []*v1.Pod) Shares {
	shares := Shares{}
	for _, pod := range pods {
		if !IsActive(pod) {
			continue
		}
		key := Of(pod)
		s := shares[key]
		if pod.Spec.NodeName == "" {
			s.Pending++
		} else {
			s.Bound++
		}
		shares[key] = s
	}
	return shares
}

// IsActive reports whether a pod has neither ended nor been deleted.
func IsActive(pod *v1.Pod) bool {
	return pod.DeletionTimestamp == nil && pod.Status.Phase != v1.PodSucceeded && pod.Status.Phase != v1.PodFailed
}

// Oversized returns the workload with the most pods among those that cannot fit the node: most of its pods
// wait, or some wait while the node has no place left. A Job is never oversized, because it is a queue
// that ends by itself.
func (shares Shares) Oversized(nodeFull bool) (largest Key, found bool) {
	for key, s := range shares {
		if key.Kind == "Job" || s.Pending == 0 || !nodeFull && s.Pending <= s.Bound {
			continue
		}
		if cmp.Or(cmp.Compare(s.Bound, shares[largest].Bound), cmp.Compare(key.String(), largest.String())) > 0 {
			largest, found = key, true
		}
	}
	return largest, found
}

// YieldsTo reports whether an oversized workload on a full node must give up a place for one more pod of
// another workload. It retains at least as many pods as the other workload then has.
func (shares Shares) YieldsTo(other Key) bool {
	largest, found := shares.Oversized(true)
	return found && shares[largest].Bound-1 >= shares[other].Bound+1
}
