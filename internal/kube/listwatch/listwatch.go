// Package listwatch keeps a sink current with one collection of the Kubernetes API.
//
// It differs from client-go's reflector in three ways. A connection that is refused, times out or
// drops does not cause a relist, however long the outage lasts, which saves bandwidth on unreliable
// links. Objects are delivered one at a time, so a sink that retains little needs little memory. And
// every failure is reported to the caller.
//
// A watch that resumes after an outage and delivers nothing at first costs one more request, for at
// most one object. That request detects a restore of etcd, after which the loop lists again.
//
// A [Loop] runs in its caller's goroutine, and calls the sink there.
package listwatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// defaultListTimeout is how long the server may take to send a page or a streaming list.
	defaultListTimeout = time.Minute
	// A watch lasts between minWatch and twice that, as in client-go. If the server has not ended it
	// watchGrace later, the connection is considered dead.
	minWatch, watchGrace = 5 * time.Minute, 30 * time.Second
	// shortWatch is how long a watch without events must last to count as healthy. client-go turns
	// some broken connections into a watch that closes immediately.
	shortWatch = time.Second
	// maxFailedWatches is how many consecutive watches may fail at the same resource version before a
	// relist. The cause may be an event that cannot be decoded, which only a relist skips.
	maxFailedWatches = 3
)

var (
	errListTimeout = errors.New("the list is incomplete")
	errOutdated    = errors.New("a healthy watch has fallen behind")
	errShort       = errors.New("the server closes each watch immediately")
)

// An Object is a pointer to an API object, or to a type with some of its fields.
type Object interface{ GetResourceVersion() string }

// A Sink receives a collection, and owns the objects that it receives. See also [Funcs].
type Sink[T Object] interface {
	// BeginList announces that every object is about to be Put. If the list is interrupted,
	// BeginList is called again without an EndList.
	BeginList()
	// EndList reports that the objects that were not Put since BeginList have been deleted.
	EndList()
	Put(T)
	Delete(T)
}

// Config configures a Loop. Source and Sink are required.
type Config[T Object] struct {
	Source Source[T]
	Sink   Sink[T]

	// FieldSelector and LabelSelector narrow the collection.
	FieldSelector, LabelSelector string
	// PageSize is the number of objects in one response. Default: all.
	PageSize int64
	// Stream tries a streaming list first: a watch that begins with an event for each existing object.
	// It costs the server less memory. T must have the method GetAnnotations.
	Stream bool
	// StaleFirstList lets the server's cache serve the first list. A later list is never older
	// than what the sink has received.
	StaleFirstList bool
	// ListTimeout bounds one page or one streaming list. Default: a minute.
	ListTimeout time.Duration

	// Report receives each failure of Run, and nil when the server has responded, before the sink
	// receives that response. It may be called on another goroutine, but never concurrently.
	Report func(error)
	// Backoff is Run's delay after failures. Default: QuickBackoff.
	Backoff Backoff
}

// A Loop lists and watches one collection. It is not safe for concurrent use.
type Loop[T Object] struct {
	cfg Config[T]

	// version is the resource version from which the next watch resumes. If it is empty, the loop
	// lists first.
	version string
	// minListVersion is the oldest resource version that the next list may have. If it is empty, the
	// list must have the newest version.
	minListVersion string
	// hasListed is set once the sink has received a complete list.
	hasListed bool
	// failedWatches counts the consecutive watches that have failed at version.
	failedWatches int
	// interrupted is set if the server may have been down since it last confirmed version. Its etcd may
	// have been restored meanwhile.
	interrupted bool
}

// New returns a loop, and starts nothing.
func New[T Object](cfg Config[T]) *Loop[T] {
	cfg.ListTimeout = cmp.Or(cfg.ListTimeout, defaultListTimeout)
	if cfg.Report == nil {
		cfg.Report = func(error) {}
	}
	if cfg.Backoff == nil {
		cfg.Backoff = QuickBackoff
	}
	return &Loop[T]{cfg: cfg}
}

// Run repeats Sync until ctx is done. Meanwhile the sink retains its state through any outage.
func (l *Loop[T]) Run(ctx context.Context) {
	failures := 0
	for {
		began := time.Now()
		err := l.Sync(ctx)
		if ctx.Err() != nil {
			return
		}
		if err == nil || time.Since(began) > minWatch {
			failures = 0
		}
		if err == nil {
			continue
		}
		l.cfg.Report(err)
		failures++
		if !retry.Sleep(ctx, l.cfg.Backoff(failures, err)) {
			return
		}
	}
}

// Sync lists the collection if necessary, and then watches it. It returns nil when the server ends
// the watch, as it does every few minutes, or can no longer resume it.
func (l *Loop[T]) Sync(ctx context.Context) error {
	resumed := l.version != ""
	err := l.listAndWatch(ctx)
	if !versionExpired(err) {
		if ctx.Err() == nil && mayBeOutage(err) {
			l.interrupted = true
		}
		return err
	}

	// The server's cache can serve a list that is at least as new as an expired version. A version
	// that the server does not know, as after a restore of etcd, requires a consistent list.
	l.minListVersion = ""
	if apierrors.IsResourceExpired(err) {
		l.minListVersion = l.version
	}

	l.version = ""
	if resumed || errors.Is(err, errOutdated) {
		return nil
	}
	return err // listing again at once would not help
}

func (l *Loop[T]) listAndWatch(ctx context.Context) error {
	if l.version != "" {
		return l.watch(ctx)
	}
	if l.cfg.Stream {
		complete, err := l.stream(ctx, l.read)
		if complete || !streamingUnsupported(err) {
			return err
		}
		// Fall back to a plain list. After a streaming list has timed out, none is attempted again.
		l.cfg.Stream = !errors.Is(err, errListTimeout)
	}

	if err := l.listPages(ctx, l.cfg.PageSize); err != nil {
		return err
	}
	// The sink may have canceled ctx, because the list contained all that it needs.
	if err := ctx.Err(); err != nil {
		return err
	}
	return l.watch(ctx)
}

// List delivers the collection once.
func (l *Loop[T]) List(ctx context.Context) error {
	if l.cfg.Stream {
		complete, err := l.stream(ctx, func(context.Context, Events[T]) error { return nil })
		if complete || !streamingUnsupported(err) {
			return err
		}
	}
	return l.listPages(ctx, l.cfg.PageSize)
}

// listPages delivers the collection in responses of pageSize objects, or in one response if pageSize is zero.
func (l *Loop[T]) listPages(ctx context.Context, pageSize int64) error {
	first := metav1.ListOptions{FieldSelector: l.cfg.FieldSelector, LabelSelector: l.cfg.LabelSelector, Limit: pageSize}
	options := first
	options.ResourceVersion = l.listVersion()
	if l.minListVersion != "" {
		options.ResourceVersionMatch = metav1.ResourceVersionMatchNotOlderThan
	}

	l.cfg.Sink.BeginList()
	for {
		page, err := l.listPage(ctx, options)
		if options.Continue != "" && apierrors.IsResourceExpired(err) {
			// The server discards a list's snapshot sooner than it delivers the pages. Starting
			// again in pages would fail in the same way.
			return l.listPages(ctx, 0)
		}
		if err != nil {
			return err
		}
		if page.Continue == "" {
			l.endList(page.ResourceVersion)
			return nil
		}
		options = first
		options.Continue = page.Continue
	}
}

// listVersion returns the resource version with which to request a list.
func (l *Loop[T]) listVersion() string {
	if l.cfg.StaleFirstList && !l.hasListed {
		return "0" // any version, so the server's cache can respond
	}
	return l.minListVersion
}

func (l *Loop[T]) listPage(ctx context.Context, options metav1.ListOptions) (metav1.ListMeta, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, l.cfg.ListTimeout, l.listTimeoutError())
	defer cancel()
	page, err := l.cfg.Source.List(ctx, options, l.cfg.Sink.Put)
	if err != nil {
		return page, causeOr(ctx, err)
	}
	return page, nil
}

func (l *Loop[T]) listTimeoutError() error {
	return fmt.Errorf("%w after %v", errListTimeout, l.cfg.ListTimeout)
}

// endList records that a list is complete at a resource version, and notifies the sink.
func (l *Loop[T]) endList(version string) {
	l.version = version
	l.minListVersion = ""
	l.hasListed = true
	l.failedWatches = 0
	l.interrupted = false
	l.cfg.Report(nil)
	l.cfg.Sink.EndList()
}

// causeOr returns ctx's cause if ctx is done, which is more specific, and err otherwise.
func causeOr(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}
