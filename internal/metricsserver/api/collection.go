package api

import (
	"bytes"
	"encoding/json"
	"iter"
	"net/http"
	"slices"
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/respond"
)

// A collection defines how to find and encode the items of a resource. T is an item without its
// metadata.
type collection[T any] struct {
	// items returns the items that a query selects, sorted by namespace and name. The sequence is
	// repeatable.
	items func(*query) iter.Seq2[*inventory.Meta, T]
	// missing returns the error for a get that selects nothing.
	missing func(*query) error
	// json and proto append the fields that follow the metadata, and cells the columns that
	// follow the name. In JSON each has a comma before it.
	json, proto, cells func([]byte, T) []byte
	columns            []metav1.TableColumnDefinition
	// onSent, if not nil, is called for each item that is sent.
	onSent func(*query, T)
}

func (c collection[T]) serve(w http.ResponseWriter, r *http.Request, q *query) error {
	if q.verb == "watch" {
		return c.watch(w, r, q)
	}
	resp := response[T]{c: c, q: q, items: c.items(q), meta: newMetaEncoder(q)}
	if !q.list && resp.empty() {
		return c.missing(q)
	}

	resp.body = respond.NewBody(w, r, q.format.Media)
	defer resp.body.Close()
	switch kind := resp.kind(); {
	case q.format.Media == respond.Protobuf:
		resp.writeProto(kind)
	case kind.Kind == tableKind:
		resp.writeTable(kind)
	case q.list:
		resp.writeList(kind)
	default:
		resp.each(func(b []byte, m *inventory.Meta, item T) []byte {
			document := resp.appendObject(nil, kind, m, item)
			return append(b, restyle(q.format, document)...)
		})
	}

	if q.watchable() { // The baseline must exist before the client has received the end of the body.
		q.handler.baselines.save(keyOf(q, q.resourceVersion), resp.sent)
	}
	return nil
}

// A response is the state of one query's response while it is written.
type response[T any] struct {
	c     collection[T]
	q     *query
	items iter.Seq2[*inventory.Meta, T]
	meta  metaEncoder
	body  *respond.Body
	sent  []inventory.Meta // collected only if a watch may follow
}

// kind returns the kind of the response, or of the object in an event.
func (r *response[T]) kind() schema.GroupVersionKind {
	kind := r.q.format.As
	if kind.Empty() {
		kind = r.q.kind
		if r.q.list {
			kind.Kind += "List"
		}
	}
	return kind
}

// An appender appends one item.
type appender[T any] func([]byte, *inventory.Meta, T) []byte

func (r *response[T]) empty() bool {
	for range r.items {
		return false
	}
	return true
}

// recordSent adds an item to the baseline of a later watch, and calls the collection's onSent.
func (r *response[T]) recordSent(m *inventory.Meta, item T) {
	if r.q.watchable() {
		r.sent = append(r.sent, *m)
	}
	if r.c.onSent != nil {
		r.c.onSent(r.q, item)
	}
}

// each appends every item to the body. It stops early if the client disconnects.
func (r *response[T]) each(appendItem appender[T]) {
	for m, item := range r.items {
		r.body.Buf = appendItem(r.body.Buf, m, item)
		r.recordSent(m, item)
		if !r.body.Spill() {
			return
		}
	}
}

// writeProto needs the total size before it sends the first byte. It buffers the whole response if
// the spool budget allows, and otherwise encodes it twice.
func (r *response[T]) writeProto(kind schema.GroupVersionKind) {
	appendItem := r.appendProto
	var listMeta []byte
	if r.q.list {
		b, start := openField(nil, 1)
		b = appendStringField(b, 1, "") // selfLink
		b = appendStringField(b, 2, strconv.FormatUint(r.q.resourceVersion, 10))
		b = appendStringField(b, 3, "") // continue
		listMeta = closeField(b, start)
		appendItem = func(b []byte, m *inventory.Meta, item T) []byte {
			b, start := openField(b, 2)
			return closeField(r.appendProto(b, m, item), start)
		}
	}

	buffered := spool{budget: r.q.handler.spools}
	defer buffered.release()
	scratch := r.body.Buf
	for m, item := range r.items {
		scratch = appendItem(scratch[:0], m, item)
		buffered.write(scratch)
		r.recordSent(m, item)
	}

	r.body.Buf = respond.AppendEnvelope(scratch[:0], kind, len(listMeta)+buffered.size)
	r.body.Buf = append(r.body.Buf, listMeta...)
	for piece := range buffered.all {
		r.body.Buf = append(r.body.Buf, piece...)
		if !r.body.Spill() {
			return
		}
	}

	if buffered.overflow {
		// The spool has buffered nothing, so the items are encoded again. onSent has already seen them.
		r.c.onSent = nil
		r.each(appendItem)
	}
	r.body.Buf = append(r.body.Buf, respond.EnvelopeEnd...)
}

func (r *response[T]) appendProto(b []byte, m *inventory.Meta, item T) []byte {
	b = r.meta.appendProto(b, m)
	if respond.Plain(r.q.format) {
		b = r.c.proto(b, item)
	}
	return b
}

// appendObject appends an item in JSON. The kind is empty for the items of a plain list.
func (r *response[T]) appendObject(b []byte, kind schema.GroupVersionKind, m *inventory.Meta, item T) []byte {
	b = append(b, '{')
	if kind.Kind != "" {
		b = appendTypeMeta(b, kind)
	}
	b = r.meta.appendJSON(b, m)
	if kind.Kind != partialKind {
		b = r.c.json(b, item)
	}
	return append(b, '}')
}

// listHead appends a JSON object up to the end of its ListMeta.
func (r *response[T]) listHead(b []byte, kind schema.GroupVersionKind) []byte {
	b = append(b, '{')
	b = appendTypeMeta(b, kind)
	b = append(b, `"metadata":{"resourceVersion":"`...)
	b = strconv.AppendUint(b, r.q.resourceVersion, 10)
	return append(b, `"}`...)
}

func (r *response[T]) writeList(kind schema.GroupVersionKind) {
	var itemKind schema.GroupVersionKind
	if !respond.Plain(r.q.format) {
		itemKind = kind.GroupVersion().WithKind(partialKind)
	}
	frame := append(r.listHead(nil, kind), `,"items":[]}`...)
	r.writeArray(frame, func(b []byte, m *inventory.Meta, item T) []byte {
		return r.appendObject(b, itemKind, m, item)
	})
}

func (r *response[T]) writeTable(kind schema.GroupVersionKind) {
	// As upstream, a table without rows has no columns either.
	if r.empty() {
		table := r.listHead(nil, kind)
		table = append(table, `,"columnDefinitions":null,"rows":null}`...)
		r.body.Buf = append(r.body.Buf, restyle(r.q.format, table)...)
		return
	}
	frame := append(r.tableHead(nil, kind), `,"rows":[]}`...)
	r.writeArray(frame, r.appendRow)
}

// tableHead appends a Table up to the end of its columns.
func (r *response[T]) tableHead(b []byte, kind schema.GroupVersionKind) []byte {
	name := []metav1.TableColumnDefinition{{Name: "Name", Type: "string", Format: "name", Description: "Name of the resource"}}
	b = r.listHead(b, kind)
	b = append(b, `,"columnDefinitions":`...)
	return appendMarshaled(b, slices.Concat(name, r.c.columns))
}

func (r *response[T]) appendRow(b []byte, m *inventory.Meta, item T) []byte {
	b = append(b, `{"cells":[`...)
	b = appendString(b, m.Name)
	b = r.c.cells(b, item)
	b = append(b, `],"object":`...)
	switch r.q.include {
	case metav1.IncludeNone:
		b = append(b, "null"...)
	case metav1.IncludeObject:
		b = r.appendObject(b, r.q.kind, m, item)
	default:
		b = r.appendObject(b, r.q.format.As.GroupVersion().WithKind(partialKind), m, item)
	}
	return append(b, '}')
}

// writeArray writes frame, a JSON object with one empty array, with the items in that
// array. YAML and indented JSON are converted item by item, to bound their memory too.
func (r *response[T]) writeArray(frame []byte, appendItem appender[T]) {
	f := r.q.format
	empty := "[]"
	open := "["
	separator := ","
	end := "]"
	switch {
	case f.Media == respond.YAML:
		empty = " []\n"
		open = "\n"
		separator = ""
		end = ""
	case f.Pretty:
		open = "[\n    "
		separator = ",\n    "
		end = "\n  ]"
	}

	head, tail, _ := bytes.Cut(restyle(f, frame), []byte(empty))
	r.body.Buf = append(r.body.Buf, head...)
	before := open
	after := empty
	r.each(func(b []byte, m *inventory.Meta, item T) []byte {
		b = append(b, before...)
		before = separator
		after = end
		switch {
		case f.Media == respond.YAML:
			array := appendItem([]byte{'['}, m, item)
			array = append(array, ']')
			return append(b, toYAML(array)...)
		case f.Pretty:
			return appendIndented(b, appendItem(nil, m, item), "    ")
		}
		return appendItem(b, m, item)
	})
	r.body.Buf = append(r.body.Buf, after...)
	r.body.Buf = append(r.body.Buf, tail...)
}

// restyle converts a generated JSON document to any format except protobuf.
func restyle(f respond.Format, document []byte) []byte {
	switch {
	case f.Media == respond.YAML:
		return toYAML(document)
	case f.Pretty:
		return appendIndented(nil, document, "")
	}
	return append(document, '\n')
}

func toYAML(document []byte) []byte {
	converted, err := yaml.JSONToYAML(document)
	if err != nil {
		// The YAML parser rejects some characters that JSON leaves unescaped, and a kubelet may
		// send anything.
		converted, err = yaml.JSONToYAML(bytes.Map(func(r rune) rune {
			if r > '~' {
				return '?'
			}
			return r
		}, document))
	}
	if err != nil {
		panic(err) // this package generated invalid JSON
	}
	return converted
}

func appendIndented(b, document []byte, prefix string) []byte {
	out := bytes.NewBuffer(b)
	if err := json.Indent(out, document, prefix, "  "); err != nil {
		panic(err) // this package generated invalid JSON
	}
	return out.Bytes()
}
