package podsource

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// minBackoff and maxBackoff bound the delay between failed requests.
	minBackoff, maxBackoff = 200 * time.Millisecond, 10 * time.Second
	// listTimeout is how long the server may take to send the full set.
	listTimeout = time.Minute
	// watchTime is the minimum watch timeout, as upstream. The actual one is up to twice as long.
	watchTime = 5 * time.Minute
	// shortWatch is how long a watch without events must last to count as healthy. client-go turns
	// some broken connections into a watch that closes immediately.
	shortWatch = time.Second
	// maxBroken is how many consecutive watches may fail at the same resource version before a
	// relist. The next event may be undecodable.
	maxBroken = 3
)

// errListTimeout is returned when the full set did not arrive within listTimeout.
var errListTimeout = fmt.Errorf("pod list incomplete after %v", listTimeout)

// errShort is returned by a watch that closed immediately.
var errShort = errors.New("the server closes each watch immediately")

// errBroken is returned by a watch that ended with an error event.
var errBroken = errors.New("watch failed")

// A listener is notified of the outcome of requests.
type listener interface {
	succeeded()
	requestFailed(err error)
}

// A follower keeps pending current with the pods bound to one node.
//
// It resembles client-go's Reflector, but a connection that is refused, times out or drops does not
// cause a relist, however long the outage lasts. That saves bandwidth on unreliable links. It
// relists when the server reports the resource version as expired, or after maxBroken failed
// watches.
type follower struct {
	client   kubeapi.Pods
	selector string
	pods     *pending
	listener listener

	// The fields below are accessed only by follow.

	// streams is true while streaming lists are worth trying.
	streams bool
	// version is the resource version of the last response; empty forces a relist.
	version string
	broken  int // consecutive watches that failed without an event
}

func newFollower(client *kubeapi.Client, node string, pods *pending, l listener) *follower {
	return &follower{
		client:   client.Pods(metav1.NamespaceAll),
		selector: fields.OneTermEqualSelector("spec.nodeName", node).String(),
		pods:     pods, listener: l,
		streams: !client.NoWatchList,
	}
}

// follow lists and watches until ctx is done, with exponential backoff after failures. A third of
// each delay is jitter, so that a cluster's nodes do not all retry at once.
func (f *follower) follow(ctx context.Context) {
	for failures := 0; ctx.Err() == nil; {
		err := f.listAndWatch(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			failures = 0
			continue
		case versionExpired(err) && f.version != "":
			f.version = "" // no backoff: the server is healthy
			continue
		}
		f.listener.requestFailed(err)
		failures++
		backoff := retry.Backoff(failures, minBackoff, maxBackoff)
		if !retry.Sleep(ctx, backoff-rand.N(backoff/3)) {
			return
		}
	}
}

// listAndWatch reads the full set if necessary and then watches. It returns nil when the server
// closes the watch.
func (f *follower) listAndWatch(ctx context.Context) error {
	if f.version != "" {
		return f.watch(ctx)
	}
	if f.streams {
		complete, err := f.stream(ctx)
		if complete || !streamingUnsupported(err) {
			return err
		}
		f.streams = !errors.Is(err, errListTimeout)
	}
	if err := f.list(ctx); err != nil {
		return err
	}
	return f.watch(ctx)
}

// list reads the full set with a consistent read. The server's watch cache could be stale enough to
// lack a pod that is running here.
func (f *follower) list(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, listTimeout, errListTimeout)
	defer cancel()
	list, err := f.client.List(ctx, metav1.ListOptions{FieldSelector: f.selector})
	if err != nil {
		return causeOr(ctx, err)
	}
	pods := make([]*corev1.Pod, len(list.Items))
	for i, pod := range list.Items { // copy, so that the list is not retained
		pods[i] = trim(&pod)
	}
	f.accept(pods, list.ResourceVersion)
	return nil
}

// stream reads the full set as a streaming list and continues with the same watch. It reports
// whether the set was complete, and how the watch ended.
func (f *follower) stream(ctx context.Context) (complete bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	slow := time.AfterFunc(listTimeout, func() { cancel(errListTimeout) })
	defer slow.Stop()
	opts := f.options()
	opts.SendInitialEvents, opts.ResourceVersionMatch = new(true), metav1.ResourceVersionMatchNotOlderThan
	w, err := f.client.Watch(ctx, opts)
	if err != nil {
		return false, causeOr(ctx, err)
	}
	defer w.Stop()
	var pods []*corev1.Pod
	for {
		event, err := nextEvent(ctx, w, nil)
		if err != nil {
			return false, fmt.Errorf("read initial pod list: %w", err)
		}
		pod, ok := event.Object.(*corev1.Pod)
		if !ok {
			return false, fmt.Errorf("%w: unexpected object of type %T", errBroken, event.Object)
		}
		if event.Type == watch.Added {
			pods = append(pods, trim(pod))
		}
		if event.Type == watch.Bookmark && pod.Annotations[metav1.InitialEventsAnnotationKey] == "true" {
			slow.Stop()
			f.accept(pods, pod.ResourceVersion)
			return true, f.read(ctx, w)
		}
	}
}

// watch resumes from the last resource version.
func (f *follower) watch(ctx context.Context) error {
	opts := f.options()
	opts.ResourceVersion = f.version
	w, err := f.client.Watch(ctx, opts)
	if err != nil {
		return err
	}
	defer w.Stop()
	return f.read(ctx, w)
}

func (f *follower) options() metav1.ListOptions {
	seconds := int64((watchTime + rand.N(watchTime)).Seconds())
	return metav1.ListOptions{FieldSelector: f.selector, AllowWatchBookmarks: true, TimeoutSeconds: &seconds}
}

// read handles a watch's events until it ends.
func (f *follower) read(ctx context.Context, w watch.Interface) error {
	long := time.NewTimer(shortWatch)
	defer long.Stop()
	for healthy := false; ; {
		event, err := nextEvent(ctx, w, long.C)
		switch {
		case errors.Is(err, errQuiet):
			healthy = true
			f.listener.succeeded()
			continue
		case errors.Is(err, errEnded) && !healthy:
			return errShort
		case errors.Is(err, errEnded):
			return nil
		case err != nil:
			return f.watchFailed(err)
		}
		pod, ok := event.Object.(*corev1.Pod)
		if !ok {
			return f.watchFailed(fmt.Errorf("%w: unexpected object of type %T", errBroken, event.Object))
		}
		healthy, f.version, f.broken = true, pod.ResourceVersion, 0
		f.listener.succeeded() // first, so that the pod's receiver sees no outage
		switch event.Type {
		case watch.Added, watch.Modified:
			f.pods.set(trim(pod))
		case watch.Deleted:
			f.pods.remove(pod.UID)
		default: // a bookmark only advances the version
		}
	}
}

// watchFailed counts a failed watch and forces a relist if resuming makes no progress.
func (f *follower) watchFailed(err error) error {
	if f.broken++; f.broken >= maxBroken {
		f.version, f.broken = "", 0
	}
	return err
}

func (f *follower) accept(pods []*corev1.Pod, version string) {
	f.version, f.broken = version, 0
	f.listener.succeeded()
	f.pods.replace(pods)
}

// nextEvent returns errEnded when the server has closed the watch, and errQuiet when quiet fires
// first.
var (
	errEnded = errors.New("the watch ended")
	errQuiet = errors.New("no event received")
)

// nextEvent waits for the next event or for quiet. It converts an error event to an error.
func nextEvent(ctx context.Context, w watch.Interface, quiet <-chan time.Time) (watch.Event, error) {
	select {
	case <-ctx.Done():
		return watch.Event{}, context.Cause(ctx)
	case <-quiet:
		return watch.Event{}, errQuiet
	case event, ok := <-w.ResultChan():
		switch {
		case !ok && ctx.Err() != nil:
			return event, context.Cause(ctx)
		case !ok:
			return event, errEnded
		case event.Type == watch.Error:
			return event, fmt.Errorf("%w: %w", errBroken, apierrors.FromObject(event.Object))
		}
		return event, nil
	}
}

// causeOr returns ctx's cause if ctx is done, which is more specific, and err otherwise.
func causeOr(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// versionExpired reports whether the server can no longer resume from a resource version, or does
// not know it at all, as after an etcd restore.
func versionExpired(err error) bool {
	return apierrors.IsResourceExpired(err) || apierrors.IsGone(err) ||
		apierrors.HasStatusCause(err, metav1.CauseTypeResourceVersionTooLarge) || apierrors.IsInvalid(err) || apierrors.IsBadRequest(err)
}

// streamingUnsupported reports whether a responsive server rejected a streaming list or did not
// complete it in time. Older servers do not support it.
func streamingUnsupported(err error) bool {
	status, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok {
		return errors.Is(err, errListTimeout)
	}
	switch status.ErrStatus.Code {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests:
		return false // a plain list would fail too
	default:
		return true
	}
}

// trim drops the managed fields, which are unused and make up much of a pod's size.
func trim(pod *corev1.Pod) *corev1.Pod {
	pod.ManagedFields = nil
	return pod
}
