package podrun

import (
	"context"
	"errors"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// apiTimeout is how long the API may be unavailable before the run fails.
	apiTimeout = 15 * time.Second
	// watchRetryInterval is the delay before a watch is reopened.
	watchRetryInterval = 200 * time.Millisecond
)

func apiUnavailable(err error) error {
	return failf(CodeFailed, "the node's API stopped responding: %w", err)
}

// A podUpdate is a pod's new state, its deletion, or the failure of the watch.
type podUpdate struct {
	pod  *v1.Pod
	gone bool
	err  error
}

var errWatchClosed = errors.New("the watch was closed")

// watchPod sends every change of a pod until ctx is done. Once the pod is gone or
// the API has timed out, it repeats that last update for every receiver.
func watchPod(ctx context.Context, client kubernetes.Interface, pod *v1.Pod, out chan<- podUpdate) {
	lastResponse := time.Now()
	for {
		gone, err := watchOnce(ctx, client, pod, func(p *v1.Pod) bool {
			lastResponse = time.Now()
			return send(ctx, out, podUpdate{pod: p})
		})
		if errors.Is(err, errWatchClosed) {
			lastResponse = time.Now()
		}
		u := podUpdate{gone: gone}
		if !gone && time.Since(lastResponse) > apiTimeout {
			u.err = apiUnavailable(err)
		}
		if u.gone || u.err != nil {
			for send(ctx, out, u) {
			}
			return
		}
		if !retry.Sleep(ctx, watchRetryInterval) {
			return
		}
	}
}

// watchOnce follows a pod for the duration of one watch. A watch starts with the
// existing objects; the Get after it detects a pod that is already gone. update receives each
// state of the pod, and returns false to stop.
func watchOnce(ctx context.Context, client kubernetes.Interface, pod *v1.Pod, update func(*v1.Pod) bool) (gone bool, err error) {
	pods := client.CoreV1().Pods(pod.Namespace)
	w, err := pods.Watch(ctx, metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("metadata.name", pod.Name).String()})
	if err != nil {
		return false, err
	}
	defer w.Stop()
	defer context.AfterFunc(ctx, w.Stop)()
	current, err := pods.Get(ctx, pod.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err), err == nil && current.UID != pod.UID:
		return true, nil
	case err != nil:
		return false, err
	}
	if !update(current) {
		return false, ctx.Err()
	}
	for e := range w.ResultChan() {
		p, ok := e.Object.(*v1.Pod)
		switch {
		case !ok:
			return false, errWatchClosed // an error status, such as Expired
		case p.UID != pod.UID: // This is another pod with the same name.
		case e.Type == watch.Deleted:
			update(p)
			return true, nil
		case !update(p):
			return false, ctx.Err()
		}
	}
	return false, errWatchClosed
}

// watchEvents sends the events of an object until ctx is done, on a best-effort basis.
func watchEvents(ctx context.Context, client kubernetes.Interface, obj metav1.Object, out chan<- *v1.Event) {
	opts := metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("involvedObject.uid", string(obj.GetUID())).String()}
	watchAll(ctx, func() (watch.Interface, error) { return client.CoreV1().Events(obj.GetNamespace()).Watch(ctx, opts) }, out)
}

// watchAll sends the object of every watch event, deletions included, until ctx is
// done. It reopens a watch that ends, which repeats the existing objects.
func watchAll[T runtime.Object](ctx context.Context, open func() (watch.Interface, error), out chan<- T) {
	for ok := true; ok; ok = retry.Sleep(ctx, watchRetryInterval) {
		w, err := open()
		if err != nil {
			continue
		}
		stop := context.AfterFunc(ctx, w.Stop)
		for e := range w.ResultChan() {
			if obj, ok := e.Object.(T); ok && !send(ctx, out, obj) {
				break
			}
		}
		stop()
		w.Stop()
	}
}

// send reports whether v was sent before ctx was done.
func send[T any](ctx context.Context, out chan<- T, v T) bool {
	select {
	case out <- v:
		return true
	case <-ctx.Done():
		return false
	}
}
