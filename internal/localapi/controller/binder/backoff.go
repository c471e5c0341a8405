package binder

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

const (
	initialRejectionBackoff = time.Second
	maxRejectionBackoff     = time.Minute
)

// A rejectionBackoff delays the pods of a controller whose previous pod the
// kubelet rejected, for an unsupported field for example. A ReplicaSet or
// StatefulSet replaces such a pod at once, and would do so many times a second.
// Its methods may be called concurrently.
type rejectionBackoff struct {
	byOwner *flowcontrol.Backoff
	// expired is notified when a backoff ends. The Binder also uses it for every other reconciliation that
	// no informer triggers.
	expired notify.Signal
}

func newRejectionBackoff() rejectionBackoff {
	return rejectionBackoff{flowcontrol.NewBackOff(initialRejectionBackoff, maxRejectionBackoff), notify.NewSignal()}
}

// observe starts or extends a backoff if the update is a rejection. It must see
// every update, because a StatefulSet deletes a failed pod immediately.
func (r rejectionBackoff) observe(before, after *corev1.Pod) {
	owner, ok := objectref.Controller(after)
	if !ok || terminal(before) || !rejected(after) {
		return
	}
	r.byOwner.GC()
	r.byOwner.Next(owner.String(), time.Now())
	time.AfterFunc(r.byOwner.Get(owner.String()), r.expired.Notify)
}

// reason returns why the pod must wait, or "".
func (r rejectionBackoff) reason(pod *corev1.Pod) string {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || !r.byOwner.IsInBackOffSinceUpdate(objectref.Resolve(pod, owner.UID).String(), time.Now()) {
		return ""
	}
	return unschedulable.New(unschedulable.AfterRejection, owner.Kind, owner.Name).String()
}

// rejected reports whether a pod failed without ever having a container, and not
// because it was deleted.
func rejected(pod *corev1.Pod) bool {
	created := func(s corev1.ContainerStatus) bool { return s.ContainerID != "" }
	hasFailed := pod.Status.Phase == corev1.PodFailed && pod.DeletionTimestamp == nil
	hadContainer := slices.ContainsFunc(pod.Status.InitContainerStatuses, created) || slices.ContainsFunc(pod.Status.ContainerStatuses, created)
	return hasFailed && !hadContainer
}
