package api

import (
	"fmt"
	"hash/maphash"
	"net/http"
	"slices"
	"strconv"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/respond"
)

// MaxWatch is the longest that a watch lasts. The client then resumes it.
const MaxWatch = 30 * time.Minute

// A watcher serves one watch. It repeats the query at an interval and sends what differs from its
// last result, so a slow client skips states instead of queueing them.
type watcher[T any] struct {
	c    collection[T]
	q    *query
	w    http.ResponseWriter
	seed maphash.Seed

	clientObjects map[objectName]sentObject // the objects that the client has
	version       uint64                    // the last resource version that the client has seen
	round         int                       // the number of calls of sync
	buf           []byte                    // the event being built
	err           error                     // the error of the first failed write
}

// A sentObject is the state of an object as the client last received it.
type sentObject struct {
	meta inventory.Meta
	// hash is a hash of the object's JSON content. It is zero for an object from a baseline, whose content is
	// not known.
	hash uint64
	// round is the last round in which the query selected the object.
	round int
}

func (c collection[T]) watch(w http.ResponseWriter, r *http.Request, q *query) error {
	s := &watcher[T]{c: c, q: q, w: w, seed: maphash.MakeSeed(), clientObjects: map[objectName]sentObject{}}
	if err := s.start(); err != nil {
		return err
	}
	var shutdown <-chan struct{}
	if signal := request.ServerShutdownSignalFrom(r.Context()); signal != nil {
		shutdown = signal.ShuttingDown()
	}

	timeout := time.NewTimer(q.watch.timeout)
	tick := time.NewTicker(q.handler.cfg.WatchInterval)
	defer timeout.Stop()
	defer tick.Stop()
	w.Header().Set("Content-Type", respond.JSON)
	s.sync(s.send)
	if q.watch.initialEventsEnd {
		s.sendInitialEventsEnd()
	}

	for s.err == nil && http.NewResponseController(w).Flush() == nil {
		select {
		case <-tick.C:
			s.sync(s.send)
		case <-timeout.C:
			s.saveBaseline()
			return nil
		case <-shutdown:
			return nil
		case <-r.Context().Done():
			return nil
		}
	}
	return nil
}

// start determines what the client already has.
func (s *watcher[T]) start() error {
	switch o := s.q.watch; {
	case o.initialEvents:
		// The client has nothing.
	case o.from == "":
		// The client wants only changes from now on, so record the current objects without sending them.
		s.sync(func(watch.EventType, *response[T], *inventory.Meta, T) {})
	default:
		version, err := strconv.ParseUint(o.from, 10, 64)
		if err != nil {
			return apierrors.NewBadRequest(fmt.Sprintf("resourceVersion: Invalid value: %q: must be a number", o.from))
		}
		s.version = version
		objects, ok := s.q.handler.baselines.find(keyOf(s.q, s.version))
		if !ok {
			return apierrors.NewResourceExpired(fmt.Sprintf("too old resource version: %d: a watch must start within %s of a list with the same selectors", s.version, baselineAge))
		}
		for _, m := range objects {
			s.clientObjects[objectName{m.Namespace, m.Name}] = sentObject{meta: m}
		}
	}
	return nil
}

// sync runs the query, and emits each difference from the objects that the client has.
func (s *watcher[T]) sync(emit func(watch.EventType, *response[T], *inventory.Meta, T)) {
	s.round++
	s.q.now = time.Now()
	s.q.resourceVersion = s.q.handler.baselines.nextVersion()
	r := &response[T]{c: s.c, q: s.q, meta: newMetaEncoder(s.q)}
	for m, item := range s.c.items(s.q) {
		s.buf = s.c.json(s.buf[:0], item)
		name := objectName{m.Namespace, m.Name}
		hash := maphash.Bytes(s.seed, s.buf) | 1 // Zero is reserved for unknown content.
		current := sentObject{meta: *m, hash: hash, round: s.round}
		switch last, known := s.clientObjects[name]; {
		case !known:
			emit(watch.Added, r, m, item)
		case last.hash != current.hash || last.meta != current.meta:
			emit(watch.Modified, r, m, item)
		}
		s.clientObjects[name] = current
		if s.err != nil {
			return
		}
	}

	for name, last := range s.clientObjects {
		if last.round != s.round {
			var none T
			emit(watch.Deleted, r, &last.meta, none)
			delete(s.clientObjects, name)
		}
	}
}

// send writes one event. The event of a deleted object has only the metadata.
func (s *watcher[T]) send(event watch.EventType, r *response[T], m *inventory.Meta, item T) {
	if event == watch.Deleted {
		r = &response[T]{c: s.c.withoutContent(), q: r.q, meta: newMetaEncoder(r.q)}
	}
	b := s.buf[:0]
	b = append(b, `{"type":`...)
	b = appendString(b, string(event))
	b = append(b, `,"object":`...)
	if kind := r.kind(); kind.Kind == tableKind {
		b = r.tableHead(b, kind)
		b = append(b, `,"rows":[`...)
		b = r.appendRow(b, m, item)
		b = append(b, "]}"...)
	} else {
		b = r.appendObject(b, kind, m, item)
	}
	s.write(append(b, "}\n"...))
}

// sendInitialEventsEnd sends the bookmark that completes a streaming list.
func (s *watcher[T]) sendInitialEventsEnd() {
	kind := (&response[T]{q: s.q}).kind()
	b := appendTypeMeta(append(s.buf[:0], `{"type":"BOOKMARK","object":{`...), kind)
	s.write(fmt.Appendf(b, `"metadata":{"resourceVersion":"%d","annotations":{%q:"true"}}}}`+"\n", s.q.resourceVersion, metav1.InitialEventsAnnotationKey))
}

func (s *watcher[T]) write(event []byte) {
	s.buf = event
	s.version = s.q.resourceVersion
	if s.err == nil {
		_, s.err = s.w.Write(event)
	}
}

// saveBaseline lets the client resume. It must not be called after a disconnect, when the client may
// have missed events.
func (s *watcher[T]) saveBaseline() {
	objects := make([]inventory.Meta, 0, len(s.clientObjects))
	for _, sent := range s.clientObjects {
		objects = append(objects, sent.meta)
	}
	s.q.handler.baselines.save(keyOf(s.q, s.version), objects)
}

// withoutContent returns a collection that encodes only the metadata of an item.
func (c collection[T]) withoutContent() collection[T] {
	c.json = func(b []byte, _ T) []byte { return b }
	c.cells = func(b []byte, _ T) []byte {
		return appendCells(b, slices.Repeat([]string{noneCell}, len(c.columns))...)
	}
	return c
}
