package listwatch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
)

// watchOptions returns the options of a watch, and the time after which its connection counts as dead.
func (l *Loop[T]) watchOptions() (metav1.ListOptions, time.Duration) {
	timeout := minWatch + rand.N(minWatch)
	return metav1.ListOptions{
		FieldSelector:       l.cfg.FieldSelector,
		LabelSelector:       l.cfg.LabelSelector,
		ResourceVersion:     l.version,
		AllowWatchBookmarks: true,
		TimeoutSeconds:      new(int64(timeout.Seconds())),
	}, timeout + watchGrace
}

// stream reads the collection as a streaming list, and passes the rest of that watch to follow. It
// reports whether the list was complete, and how the watch ended.
func (l *Loop[T]) stream(ctx context.Context, follow func(context.Context, Events[T]) error) (complete bool, err error) {
	options, timeout := l.watchOptions()
	options.SendInitialEvents = new(true)
	options.ResourceVersion = l.listVersion()
	options.ResourceVersionMatch = metav1.ResourceVersionMatchNotOlderThan
	ctx, cancelWatch := context.WithTimeout(ctx, timeout)
	defer cancelWatch()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	errTimeout := l.listTimeoutError()
	listTimer := time.AfterFunc(l.cfg.ListTimeout, func() { cancel(errTimeout) })
	defer listTimer.Stop()

	events, err := l.cfg.Source.Watch(ctx, options)
	if err != nil {
		return false, causeOr(ctx, err)
	}
	defer events.Close()
	l.cfg.Sink.BeginList()
	for {
		kind, object, err := events.Next()
		if err != nil {
			return false, fmt.Errorf("read the initial list: %w", causeOr(ctx, err))
		}
		if kind == watch.Added {
			l.cfg.Sink.Put(object)
		}
		if kind == watch.Bookmark && endsInitialEvents(object) {
			listTimer.Stop()
			l.endList(object.GetResourceVersion())
			return true, follow(ctx, events)
		}
	}
}

// endsInitialEvents reports whether the object of a bookmark marks the end of a streaming list.
func endsInitialEvents(bookmark Object) bool {
	object, ok := bookmark.(interface{ GetAnnotations() map[string]string })
	return ok && object.GetAnnotations()[metav1.InitialEventsAnnotationKey] == "true"
}

// watch resumes from the last resource version.
func (l *Loop[T]) watch(ctx context.Context) error {
	options, timeout := l.watchOptions()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	traced, anyLost := traceAttempts(ctx)
	events, err := l.cfg.Source.Watch(traced, options)
	if anyLost() {
		l.interrupted = true
	}

	if apierrors.IsForbidden(err) {
		// The sink may discard the objects that the client is no longer allowed to see, so a list must follow.
		l.version = ""
	}
	if err != nil {
		return err
	}
	defer events.Close()
	if !l.interrupted {
		return l.read(ctx, events)
	}

	// After an outage, a silent watch may mean that etcd was restored; see errServerBehind.
	err = l.readConfirmed(ctx, events, func() bool {
		err := l.checkVersion(ctx, options)
		if err != nil {
			abort(err)
		}
		return err == nil
	})
	if apierrors.IsForbidden(err) {
		l.version = ""
	}
	return err
}

// checkVersion returns an error unless the server has reached the resource version of a watch.
func (l *Loop[T]) checkVersion(ctx context.Context, watched metav1.ListOptions) error {
	ctx, cancel := context.WithTimeout(ctx, l.cfg.ListTimeout)
	defer cancel()
	return checkServerVersion(watched, func(options metav1.ListOptions) (string, error) {
		page, err := l.cfg.Source.List(ctx, options, func(T) {})
		return page.ResourceVersion, err
	})
}

// read delivers a watch's events until it ends.
func (l *Loop[T]) read(ctx context.Context, events Events[T]) error {
	return l.readConfirmed(ctx, events, func() bool { return true })
}

// readConfirmed delivers a watch's events until it ends. If no event arrives within shortWatch, it
// calls confirm on another goroutine to learn whether the silent watch is healthy. confirm must cancel
// ctx if it returns false.
func (l *Loop[T]) readConfirmed(ctx context.Context, events Events[T], confirm func() bool) error {
	reported := make(chan struct{})
	silenceTimer := time.AfterFunc(shortWatch, func() {
		defer close(reported)
		if confirm() {
			l.interrupted = false // the loop's goroutine waits for reported before it continues
			l.cfg.Report(nil)
		}
	})
	// lasted reports whether the watch has outlasted shortWatch. Afterwards the timer is idle.
	lasted := sync.OnceValue(func() bool {
		if silenceTimer.Stop() {
			return false
		}
		<-reported
		return true
	})
	healthy := false
	for {
		kind, object, err := events.Next()
		if lasted() {
			healthy = true
		}
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, io.EOF) && healthy:
			return nil
		case errors.Is(err, io.EOF):
			return errShort
		case err != nil && versionExpired(err) && healthy:
			return fmt.Errorf("%w: %w", errOutdated, err)
		case err != nil:
			return l.watchFailed(err)
		}
		healthy = true
		l.version = object.GetResourceVersion()
		l.failedWatches = 0
		l.interrupted = false
		l.cfg.Report(nil)
		switch kind {
		case watch.Added, watch.Modified:
			l.cfg.Sink.Put(object)
		case watch.Deleted:
			l.cfg.Sink.Delete(object)
		default: // a bookmark only advances the version
		}
	}
}

// watchFailed counts a failed watch, and forces a relist if resuming makes no progress.
func (l *Loop[T]) watchFailed(err error) error {
	l.failedWatches++
	if l.failedWatches >= maxFailedWatches {
		l.version = ""
		l.failedWatches = 0
	}
	return fmt.Errorf("watch failed: %w", err)
}

// versionExpired reports whether the server can no longer resume from a resource version, or does
// not know it at all, as after an etcd restore.
func versionExpired(err error) bool {
	return errors.Is(err, errServerBehind) || apierrors.IsResourceExpired(err) || apierrors.IsGone(err) ||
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
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable:
		return false // a plain list would fail too
	default:
		return true
	}
}
