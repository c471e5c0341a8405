// Package apiwatch follows one collection of a Kubernetes API without client-go's clients, which
// hold a whole list in memory twice, as bytes and as objects. Here a list is decoded as it arrives,
// so it needs memory for only one object. In BenchmarkList, that also takes half the CPU.
//
// While the API server is unavailable, the sink receives nothing and retains its state. Run starts
// no goroutines: it calls the sink itself until its context is done.
package apiwatch

import (
	"context"
	"fmt"
	"log/slog"
	"path"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
)

const (
	pageSize = 500 // as client-go's pager
	// listTimeout applies to each page. The API server's watch cache returns the whole list as one page.
	listTimeout = 5 * time.Minute
)

// Object is a pointer to an API object T, or to a type with a subset of its fields. It must also
// decode from JSON.
type Object[T any] interface {
	*T
	// Unmarshal decodes protobuf. It must not retain data.
	Unmarshal(data []byte) error
	GetResourceVersion() string
	GetAnnotations() map[string]string
}

// Config names a collection.
type Config struct {
	API apiclient.Client
	// WatchAPI is the client for watches, if not API.
	WatchAPI apiclient.Client
	Path     string // such as /api/v1/pods
	// FieldSelector narrows the collection. Default: everything.
	FieldSelector string
	// MetadataOnly requests the objects as PartialObjectMetadata.
	MetadataOnly bool
	// Stream requests lists as the start of a watch. Since Kubernetes 1.37 the server compresses such
	// a watch, and no other.
	Stream bool
	Log    *slog.Logger
}

// A Watcher passes the changes of one collection to one sink.
type Watcher[T any, P Object[T]] struct {
	cfg      Config
	resource string
	sink     listwatch.Sink[P]
	synced   chan struct{}         // closed by Run
	failure  atomic.Pointer[error] // the last error; nil while the API server responds
}

// New returns a Watcher. It starts nothing.
func New[T any, P Object[T]](cfg Config, sink listwatch.Sink[P]) *Watcher[T, P] {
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
	listwatch.New(listwatch.Config[P]{
		Source:         source[T, P]{w.cfg},
		Sink:           syncedSink[P]{w.sink, sync.OnceFunc(func() { close(w.synced) })},
		FieldSelector:  w.cfg.FieldSelector,
		Stream:         w.cfg.Stream,
		PageSize:       pageSize,
		ListTimeout:    listTimeout,
		StaleFirstList: true,
		Backoff:        listwatch.ClusterBackoff,
		Report:         w.report,
	}).Run(ctx)
	return nil
}

// report logs the beginning and the end of an outage.
func (w *Watcher[T, P]) report(err error) {
	if err == nil {
		if w.failure.Swap(nil) != nil {
			w.cfg.Log.Info("watching the API server again", "resource", w.resource)
		}
		return
	}
	last := w.failure.Swap(new(err))
	if last == nil || apierrors.ReasonForError(*last) != apierrors.ReasonForError(err) {
		w.cfg.Log.Warn("cannot watch the API server: serving what was last seen", "resource", w.resource, "err", err)
	}
}

// syncedSink calls synced after each list.
type syncedSink[P listwatch.Object] struct {
	listwatch.Sink[P]
	synced func()
}

func (s syncedSink[P]) EndList() {
	s.Sink.EndList()
	s.synced()
}
