// Package apiwatch lists and watches one collection of a Kubernetes API and delivers its objects to
// a sink, one at a time.
//
// It replaces client-go's reflector, which holds a whole list in memory twice, as bytes and as
// objects, before delivering anything. Here a list is decoded as it arrives, so it needs memory for
// only one object.
//
// While the API server is unavailable, the sink receives nothing and retains its state. Run starts
// no goroutines: it calls the sink itself until its context is done.
package apiwatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
)

const (
	pageSize    = "500"           // as client-go's pager
	listTimeout = 5 * time.Minute // per page; the watch cache returns the whole list as one page
	// A watch lasts between minWatch and twice that, as in client-go. If the server has not ended
	// it watchGrace later, the connection is considered dead.
	minWatch   = 5 * time.Minute
	watchGrace = 30 * time.Second

	initialBackoff = 250 * time.Millisecond
	maxBackoff     = 10 * time.Second
)

// Object is a pointer to an API object T, or to a type with a subset of its fields. It must also
// decode from JSON.
type Object[T any] interface {
	*T
	// Unmarshal decodes protobuf. It must not retain data.
	Unmarshal(data []byte) error
	GetResourceVersion() string
}

// A Sink receives a collection. Its methods are called from one goroutine, and it owns the objects
// that it receives.
type Sink[P any] interface {
	// BeginList announces that every object is about to be Put. If the list is interrupted,
	// BeginList is called again without an EndList.
	BeginList()
	// EndList reports that objects not Put since the last BeginList were deleted.
	EndList()
	Put(P)
	Delete(P)
}

// Config names a collection.
type Config struct {
	API apiclient.Client
	// WatchAPI is the client for watches, if not API.
	WatchAPI apiclient.Client
	Path     string // such as /api/v1/pods
	// FieldSelector narrows the collection. Default: everything.
	FieldSelector string
	Log           *slog.Logger
}

// A Watcher keeps one sink up to date.
type Watcher[T any, P Object[T]] struct {
	cfg      Config
	resource string
	sink     Sink[P]
	synced   chan struct{} // closed by Run
	failure  atomic.Pointer[error]

	version string // resource version to watch from, or empty to list first; owned by Run
}

// New returns a Watcher. It starts nothing.
func New[T any, P Object[T]](cfg Config, sink Sink[P]) *Watcher[T, P] {
	return &Watcher[T, P]{cfg: cfg, resource: path.Base(cfg.Path), sink: sink, synced: make(chan struct{})}
}

// Synced returns a channel that is closed once the sink has received a complete list.
func (w *Watcher[T, P]) Synced() <-chan struct{} { return w.synced }

// Ready returns an error until the sink has received a complete list. The error contains no address
// or user name, so it is safe to expose. Ready is safe for concurrent use.
func (w *Watcher[T, P]) Ready() error {
	select {
	case <-w.synced:
		return nil
	default:
	}
	switch err := w.failure.Load(); {
	case err == nil:
		return fmt.Errorf("%s are being listed", w.resource)
	case apierrors.IsForbidden(*err):
		return fmt.Errorf("%[1]s cannot be listed: allow this server to list and watch %[1]s", w.resource)
	case apierrors.IsUnauthorized(*err):
		return fmt.Errorf("%s cannot be listed: the API server rejects this server's credentials", w.resource)
	default:
		return fmt.Errorf("%s cannot be listed: the API server is unavailable (see the log)", w.resource)
	}
}

// Run lists and watches until ctx is done, retrying on errors. It returns nil.
func (w *Watcher[T, P]) Run(ctx context.Context) error {
	for attempt := 1; ; attempt++ {
		began := time.Now()
		err := w.listAndWatch(ctx)
		switch {
		case err == nil || ctx.Err() != nil:
		case apierrors.IsResourceExpired(err) || apierrors.IsGone(err):
			w.cfg.Log.Debug("the watch has expired", "resource", w.resource)
		default:
			if last := w.failure.Swap(&err); last == nil || apierrors.ReasonForError(*last) != apierrors.ReasonForError(err) {
				w.cfg.Log.Warn("cannot watch the API server: serving what was last seen", "resource", w.resource, "err", err)
			}
		}
		if time.Since(began) > maxBackoff {
			attempt = 1
		}
		if !retry.Sleep(ctx, retry.Backoff(attempt, initialBackoff, maxBackoff)) {
			return nil
		}
	}
}

func (w *Watcher[T, P]) listAndWatch(ctx context.Context) error {
	if w.version == "" {
		if err := w.list(ctx); err != nil {
			return fmt.Errorf("list: %w", err)
		}
	}
	err := w.watch(ctx)
	if err == nil {
		return nil
	}
	// Resume after a lost connection. List again after a rejection or a malformed event, which
	// would recur at the same version, unless the server is overloaded.
	if _, rejected := errors.AsType[*apierrors.StatusError](err); rejected && !apierrors.IsTooManyRequests(err) || errors.Is(err, errMalformed) {
		w.version = ""
	}
	return fmt.Errorf("watch: %w", err)
}

func (w *Watcher[T, P]) list(ctx context.Context) error {
	query := url.Values{"limit": {pageSize}}
	first := w.Ready() != nil
	if first {
		// The watch cache suffices for the first list. Later it could be older than the sink's
		// state.
		query.Set("resourceVersion", "0")
	}
	w.sink.BeginList()
	for {
		var page metav1.ListMeta
		err := w.get(ctx, w.cfg.API, query, listTimeout, func(d decoder) error {
			return d.list(&page, func(data []byte) error {
				object := P(new(T))
				if err := d.object(data, object); err != nil {
					return err
				}
				w.sink.Put(object)
				return nil
			})
		})
		if err != nil {
			return err
		}
		if page.Continue == "" {
			w.version = page.ResourceVersion
			break
		}
		query = url.Values{"limit": {pageSize}, "continue": {page.Continue}}
	}
	w.sink.EndList()
	if first {
		close(w.synced)
	}
	return nil
}

// watch returns nil when the server ends the watch.
func (w *Watcher[T, P]) watch(ctx context.Context) error {
	timeout := minWatch + rand.N(minWatch)
	query := url.Values{
		"watch": {"true"}, "allowWatchBookmarks": {"true"}, "resourceVersion": {w.version},
		"timeoutSeconds": {strconv.Itoa(int(timeout.Seconds()))},
	}
	return w.get(ctx, cmp.Or(w.cfg.WatchAPI, w.cfg.API), query, timeout+watchGrace, func(d decoder) error {
		if w.failure.Swap(nil) != nil {
			w.cfg.Log.Info("watching the API server again", "resource", w.resource)
		}
		for {
			event, err := d.event()
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err == nil {
				err = w.apply(d, event)
			}
			if err != nil {
				return err
			}
		}
	})
}

func (w *Watcher[T, P]) apply(d decoder, event metav1.WatchEvent) error {
	kind := watch.EventType(event.Type)
	if kind == watch.Error {
		var status apierrors.StatusError
		if err := d.object(event.Object.Raw, &status.ErrStatus); err != nil {
			return err
		}
		return &status
	}
	object := P(new(T))
	if err := d.object(event.Object.Raw, object); err != nil {
		return err
	}
	w.version = object.GetResourceVersion()
	switch kind {
	case watch.Added, watch.Modified:
		w.sink.Put(object)
	case watch.Deleted:
		w.sink.Delete(object)
	default: // a bookmark only advances the version
	}
	return nil
}

// get requests the collection and calls read to decode the response.
func (w *Watcher[T, P]) get(ctx context.Context, api apiclient.Client, query url.Values, timeout time.Duration, read func(decoder) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if w.cfg.FieldSelector != "" {
		query.Set("fieldSelector", w.cfg.FieldSelector)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, api.URL+w.cfg.Path+"?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", runtime.ContentTypeProtobuf+","+runtime.ContentTypeJSON)
	resp, err := api.HTTP.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return responseError(resp)
	}
	return read(newDecoder(resp.Header.Get("Content-Type"), resp.Body))
}
