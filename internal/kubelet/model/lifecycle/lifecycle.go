// Package lifecycle defines the types that the sync loop and the pod workers exchange: requests to
// a worker, and the worker's state.
//
// Values are immutable once sent, so any goroutine may read them.
package lifecycle

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A Kind is the type of a request to a pod worker. The source that a request refers to is where the pod
// comes from: files, a URL or the API.
type Kind int

// The kinds of requests.
const (
	Create Kind = iota // the source added the pod
	Update             // the source changed the pod
	Kill               // terminate the pod permanently although its source still has it
	Remove             // terminate the pod because its source removed it
)

// String returns the kind's name, for logs and traces.
func (k Kind) String() string {
	switch k {
	case Create:
		return "create"
	case Update:
		return "update"
	case Kill:
		return "kill"
	case Remove:
		return "remove"
	}
	return "unknown"
}

// A Request is addressed to the worker of one pod. Exactly one of Pod and Orphan is set.
type Request struct {
	Kind   Kind
	Pod    *v1.Pod
	Mirror *v1.Pod // a static pod's mirror as last seen in the API; nil if unknown
	Orphan *Orphan // only with Remove
	Grace  *int64  // seconds, for Kill and Remove; nil for the pod's own grace period
}

// An Orphan identifies a pod that exists only in the runtime.
type Orphan struct {
	UID       types.UID
	Namespace string
	Name      string
}

// UID returns the UID of the request's pod.
func (r *Request) UID() types.UID {
	if r.Pod != nil {
		return r.Pod.UID
	}
	return r.Orphan.UID
}

// FullName returns the namespace/name of the request's pod.
func (r *Request) FullName() string {
	if r.Pod != nil {
		return r.Pod.Namespace + "/" + r.Pod.Name
	}
	return r.Orphan.Namespace + "/" + r.Orphan.Name
}

// A State is a stage in a pod worker's life. A worker never returns to an earlier state.
type State int

// The states, in order.
const (
	Waiting     State = iota // another instance of the static pod must terminate first
	Syncing                  // containers are started and restarted
	Terminating              // no container starts; running ones are stopped
	Terminated               // no container runs; volumes and cgroups are being released
	Finished                 // cleanup is complete
)

// String returns the state's name, for logs and traces.
func (s State) String() string {
	switch s {
	case Waiting:
		return "waiting"
	case Syncing:
		return "syncing"
	case Terminating:
		return "terminating"
	case Terminated:
		return "terminated"
	case Finished:
		return "finished"
	}
	return "unknown"
}

// Terminal reports whether a pod is in a terminal phase, which the kubelet reports only after all
// its containers have stopped.
func Terminal(pod *v1.Pod) bool {
	return pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed
}

// Info is a snapshot of one pod worker.
type Info struct {
	UID     types.UID
	State   State
	Removed bool    // the source removed the pod
	Pod     *v1.Pod // nil for an orphan
}
