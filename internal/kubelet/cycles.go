package kubelet

import (
	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/objects"
)

// Some components call each other, so one of them has to be constructed first. It then receives a
// value that is usable on its own, and the other is connected to that value later:
//
//   - nodestatus.State is a store that the node status reporter writes and the others read.
//   - podadmit.Chain is the sync loop's list of admission handlers.
//   - A topic or podTopic delivers notifications to its subscribers.
//   - podView and objectView answer queries, with "nothing known" until they are attached.
//
// All connections are made in New, before any component runs, so the types below need no locks.

// A topic calls its subscribers in the publisher's goroutine. They must not block.
type topic struct{ subscribers []func() }

func (t *topic) subscribe(f func()) { t.subscribers = append(t.subscribers, f) }

func (t *topic) publish() {
	for _, f := range t.subscribers {
		f()
	}
}

// A podTopic is a topic whose notifications concern one pod.
type podTopic struct{ subscribers []func(types.UID) }

func (t *podTopic) subscribe(f func(types.UID)) { t.subscribers = append(t.subscribers, f) }

func (t *podTopic) publish(uid types.UID) {
	for _, f := range t.subscribers {
		f(uid)
	}
}

// A podView lets a component read the pods although it is constructed before them. The pod workers
// depend on such components: the checkpointer, the device manager, the prober and the status manager.
type podView struct{ pods *podGroup }

func (v *podView) attach(pods *podGroup) { v.pods = pods }

// Get returns a pod's last computed status.
func (v *podView) Get(uid types.UID) (v1.PodStatus, bool) {
	if v.pods == nil {
		return v1.PodStatus{}, false
	}
	return v.pods.statuses.Get(uid)
}

func (v *podView) isTerminating(uid types.UID) bool {
	return v.pods != nil && v.pods.workers.IsTerminating(uid)
}

func (v *podView) couldHaveRunning(uid types.UID) bool {
	return v.pods == nil || v.pods.workers.CouldHaveRunning(uid)
}

func (v *podView) admitted() (pods []*v1.Pod, known bool) {
	if v.pods == nil {
		return nil, false
	}
	return v.pods.loop.Admitted()
}

func (v *podView) deviceUsers() (pods sets.Set[types.UID], known bool) {
	if v.pods == nil {
		return nil, false
	}
	return v.pods.deviceUsers()
}

// An objectView lets the checkpointer save the content of the object store, which in turn falls
// back on the checkpointer while the API is unreachable.
type objectView struct{ store *objects.Store }

func (v *objectView) attach(store *objects.Store) { v.store = store }

// Seen returns the objects that pods refer to.
func (v *objectView) Seen() map[podvolumes.Ref]apiruntime.Object {
	if v.store == nil {
		return nil
	}
	return v.store.Seen()
}

// Tokens returns the service account tokens that pods use.
func (v *objectView) Tokens() map[checkpointfile.Key]*authenticationv1.TokenRequest {
	if v.store == nil {
		return nil
	}
	return v.store.Tokens()
}

// SeenServices returns the Services of a namespace.
func (v *objectView) SeenServices(namespace string) (list []*v1.Service, version int64, ok bool) {
	if v.store == nil {
		return nil, 0, false
	}
	return v.store.SeenServices(namespace)
}
