package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
)

// resourceVersion is the version of every listed object.
const resourceVersion = "1"

// handler implements as much of an API server as a metrics server needs. A real one with 150,000
// pods would leave no CPU for the servers under test.
func (c *cluster) handler() http.Handler {
	full := c.pods("v1", "Pod", func(p *corev1.Pod) message { return p })
	metadata := c.pods("meta.k8s.io/v1", "PartialObjectMetadata", func(p *corev1.Pod) message {
		return &metav1.PartialObjectMetadata{ObjectMeta: p.ObjectMeta}
	})
	mux := http.NewServeMux()
	mux.Handle("GET /api/v1/nodes", newCollection("v1", "Node", len(c.kubelets), func(i int) message { return c.node(i) }))
	mux.HandleFunc("GET /api/v1/pods", func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.Header.Get("Accept"), "as=PartialObjectMetadata") {
			metadata.ServeHTTP(w, r)
		} else {
			full.ServeHTTP(w, r)
		}
	})
	review := func(apiVersion, kind, status string) {
		mux.HandleFunc("POST /apis/"+apiVersion+"/"+strings.ToLower(kind)+"s", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", runtime.ContentTypeJSON)
			fmt.Fprintf(w, `{"apiVersion":%q,"kind":%q,"status":%s}`, apiVersion, kind, status)
		})
	}
	review("authentication.k8s.io/v1", "TokenReview", `{"authenticated":true,"user":{"username":"benchmark"}}`)
	review("authorization.k8s.io/v1", "SubjectAccessReview", `{"allowed":true}`)
	return mux
}

// pods returns the collection of pods in one form.
func (c *cluster) pods(apiVersion, kind string, form func(*corev1.Pod) message) *collection {
	count := len(c.generations)
	item := func(i int) message { return form(c.pod(i/podsPerNode, i%podsPerNode, int(c.generations[i].Load()))) }
	all := newCollection(apiVersion, kind, count, item)
	initial := all.items
	all.items = func() [][]byte {
		if c.replaced.Load() == 0 {
			return initial()
		}
		return marshalAll(count, item)
	}
	all.changes = c.changes
	all.encode = func(p *corev1.Pod) []byte { return marshal(form(p)) }
	all.traffic = &c.podWatch
	return all
}

type message interface{ Marshal() ([]byte, error) }

func marshal(m message) []byte {
	data, _ := m.Marshal() // the generated code cannot fail
	return data
}

// A collection serves objects as a list, or as a watch with initial events, in protobuf.
type collection struct {
	apiVersion, kind string
	items            func() [][]byte
	changes          <-chan change // nil if nothing changes
	encode           func(*corev1.Pod) []byte
	traffic          *watchTraffic // that of the changes
}

// newCollection encodes the objects once, when a server first lists them.
func newCollection(apiVersion, kind string, count int, item func(int) message) *collection {
	return &collection{apiVersion: apiVersion, kind: kind, items: sync.OnceValue(func() [][]byte { return marshalAll(count, item) })}
}

func marshalAll(count int, item func(int) message) [][]byte {
	items := make([][]byte, count)
	for i := range count {
		items[i] = marshal(item(i))
	}
	return items
}

func (c *collection) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.FormValue("watch") == "" {
		w.Header().Set("Content-Type", runtime.ContentTypeProtobuf)
		out := bufio.NewWriterSize(w, bufferSize)
		c.list(out)
		_ = out.Flush() // fails only if the client has disconnected
		return
	}
	w.Header().Set("Content-Type", runtime.ContentTypeProtobuf+";stream=watch")
	out := newWatchWriter(w, r)
	if isStreamingList(r) {
		for _, item := range c.items() {
			c.event(out, watch.Added, item)
		}
		// Metadata is the first field of every kind.
		c.event(out, watch.Bookmark, marshal(&metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{
			ResourceVersion: resourceVersion, Annotations: map[string]string{metav1.InitialEventsAnnotationKey: "true"},
		}}))
	}
	// Changes are not retained, so a client that ended the watch itself would lose those in flight.
	var timeout <-chan time.Time
	if seconds, err := strconv.Atoi(r.FormValue("timeoutSeconds")); err == nil {
		timeout = time.After(time.Duration(seconds) * time.Second)
	}
	selector, err := fields.ParseSelector(r.FormValue("fieldSelector"))
	for err == nil && out.Flush() == nil {
		select {
		case change := <-c.changes:
			out.traffic = c.traffic
			c.send(out, change, selector)
		case <-timeout:
			return
		case <-r.Context().Done():
			return
		}
	}
}

// send writes the event, if any, by which a watch with a selector sees a change.
func (c *collection) send(out io.Writer, change change, selector fields.Selector) {
	selected := func(p *corev1.Pod) bool {
		return p != nil && selector.Matches(fields.Set{"spec.nodeName": p.Spec.NodeName, "status.phase": string(p.Status.Phase)})
	}
	switch before, after := selected(change.before), selected(change.after); {
	case before && after:
		c.event(out, watch.Modified, c.encode(change.after))
	case after:
		c.event(out, watch.Added, c.encode(change.after))
	case before:
		c.event(out, watch.Deleted, c.encode(change.before))
	}
}

// field returns the header of a protobuf field of size bytes.
func field(number protowire.Number, size int) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, number, protowire.BytesType), uint64(size))
}

// envelope returns the start of a runtime.Unknown that wraps an object of size bytes.
func (c *collection) envelope(kind string, size int) []byte {
	meta := marshal(&runtime.TypeMeta{APIVersion: c.apiVersion, Kind: kind})
	return slices.Concat([]byte("k8s\x00"), field(1, len(meta)), meta, field(2, size))
}

func (c *collection) list(out io.Writer) {
	meta := marshal(&metav1.List{ListMeta: metav1.ListMeta{ResourceVersion: resourceVersion}})
	size, items := len(meta), c.items()
	for _, item := range items {
		size += len(field(2, len(item))) + len(item)
	}
	fmt.Fprintf(out, "%s%s", c.envelope(c.kind+"List", size), meta)
	for _, item := range items {
		fmt.Fprintf(out, "%s%s", field(2, len(item)), item)
	}
}

func (c *collection) event(out io.Writer, kind watch.EventType, item []byte) {
	event := marshal(&metav1.WatchEvent{Type: string(kind), Object: runtime.RawExtension{Raw: append(c.envelope(c.kind, len(item)), item...)}})
	fmt.Fprintf(out, "%s%s", binary.BigEndian.AppendUint32(nil, uint32(len(event))), event)
}
