package api

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
)

// appendMarshaled appends the JSON of a value whose type cannot fail to marshal.
func appendMarshaled(b []byte, value any) []byte {
	data, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return append(b, data...)
}

// appendMembers appends the fields of a struct to a non-empty JSON object.
func appendMembers(b []byte, value any) []byte {
	start := len(b)
	b = appendMarshaled(b, value)
	b[start] = ','
	return b[:len(b)-1]
}

// unescaped marks the bytes that encoding/json writes verbatim.
var unescaped = func() (table [256]bool) {
	for c := ' '; c <= '~'; c++ {
		table[c] = !strings.ContainsRune(`"\&<>`, c)
	}
	return table
}()

// appendString appends a JSON string. It must escape, because container names come from kubelets.
func appendString(b []byte, s string) []byte {
	for i := range len(s) {
		if !unescaped[s[i]] {
			return appendMarshaled(b, s)
		}
	}
	b = append(b, '"')
	b = append(b, s...)
	return append(b, '"')
}

// appendTypeMeta appends the first two members of an object, and a comma.
func appendTypeMeta(b []byte, kind schema.GroupVersionKind) []byte {
	for _, s := range [...]string{`"kind":"`, kind.Kind, `","apiVersion":"`, kind.Group, "/", kind.Version, `",`} {
		b = append(b, s...)
	}
	return b
}

// appendTime appends a time as a JSON string, in UTC.
func appendTime(b []byte, t time.Time) []byte {
	b = append(b, '"')
	b = t.UTC().AppendFormat(b, time.RFC3339)
	return append(b, '"')
}

// appendDuration appends a duration as a JSON string.
func appendDuration(b []byte, d time.Duration) []byte {
	b = append(b, '"')
	b = append(b, d.String()...)
	return append(b, '"')
}

// The quantity suffixes within the range of an int64.
var (
	nanoSuffixes   = [...]string{"n", "u", "m", "", "k", "M", "G"}
	binarySuffixes = [...]string{"", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"}
)

// appendNanocores appends the canonical form of a resource.Quantity in DecimalSI.
func appendNanocores(b []byte, n int64) []byte {
	if n == 0 {
		return append(b, '0')
	}
	scale := 0
	for ; n%1000 == 0; scale++ {
		n /= 1000
	}
	return append(strconv.AppendInt(b, n, 10), nanoSuffixes[scale]...)
}

// appendBytes appends the canonical form of a resource.Quantity in BinarySI.
func appendBytes(b []byte, n int64) []byte {
	// A Quantity below 1024 is formatted as decimal: 1000 is "1k".
	if n < 1024 {
		return appendNanocores(b, n*1e9)
	}
	scale := 0
	for ; n%1024 == 0; scale++ {
		n /= 1024
	}
	return append(strconv.AppendInt(b, n, 10), binarySuffixes[scale]...)
}

// openField begins a protobuf field, numbered below 16, whose length is not known yet. It returns the offset
// of the field's content, for closeField.
func openField(b []byte, number byte) (_ []byte, start int) {
	return append(b, number<<3|byte(protowire.BytesType), 0), len(b) + 2
}

// closeField fills in the length of the field whose content begins at start. openField has reserved one byte
// for the length, so a longer length moves the content.
func closeField(b []byte, start int) []byte {
	size := uint64(len(b) - start)
	if size < 0x80 {
		b[start-1] = byte(size)
		return b
	}
	var length [10]byte
	return slices.Replace(b, start-1, start, protowire.AppendVarint(length[:0], size)...)
}

func appendStringField(b []byte, number byte, s string) []byte {
	return protowire.AppendString(append(b, number<<3|byte(protowire.BytesType)), s)
}

func appendIntField(b []byte, number byte, n int64) []byte {
	return protowire.AppendVarint(append(b, number<<3|byte(protowire.VarintType)), uint64(n))
}

// appendTimeField appends a metav1.Time, which has whole seconds.
func appendTimeField(b []byte, number byte, t time.Time) []byte {
	b, start := openField(b, number)
	b = appendIntField(b, 1, t.Unix()) // seconds
	b = appendIntField(b, 2, 0)        // nanos
	return closeField(b, start)
}

// A metaEncoder appends the ObjectMeta of the items of one response, all in JSON or all in
// protobuf. As upstream, creationTimestamp is the time of the request.
type metaEncoder struct {
	now time.Time
	// version is the resourceVersion. It is omitted if it is zero, and always in protobuf.
	version uint64
	// tail caches the encoding that follows the name, for this namespace and these labels. The next
	// item probably shares them.
	namespace string
	labels    inventory.Labels
	tail      []byte
}

func newMetaEncoder(q *query) metaEncoder {
	if !q.extended() {
		return metaEncoder{now: q.now}
	}
	return metaEncoder{now: q.now, version: q.resourceVersion}
}

// needsTail reports whether tail must be rebuilt for m. It also records m's namespace and labels, so the
// caller must then rebuild tail.
func (e *metaEncoder) needsTail(m *inventory.Meta) bool {
	same := e.tail != nil && m.Labels == e.labels && m.Namespace == e.namespace
	e.namespace = m.Namespace
	e.labels = m.Labels
	return !same
}

func (e *metaEncoder) appendJSON(b []byte, m *inventory.Meta) []byte {
	if e.needsTail(m) {
		tail := e.tail[:0]
		if m.Namespace != "" {
			tail = appendString(append(tail, `,"namespace":`...), m.Namespace)
		}
		if e.version != 0 {
			tail = append(tail, `,"resourceVersion":"`...)
			tail = strconv.AppendUint(tail, e.version, 10)
			tail = append(tail, '"')
		}
		tail = appendTime(append(tail, `,"creationTimestamp":`...), e.now)
		before := `,"labels":{`
		after := "}"
		for key, value := range m.Labels.All {
			tail = append(tail, before...)
			tail = appendString(tail, key)
			tail = append(tail, ':')
			tail = appendString(tail, value)
			before = ","
			after = "}}"
		}
		tail = append(tail, after...)
		e.tail = tail
	}
	b = appendString(append(b, `"metadata":{"name":`...), m.Name)
	return append(b, e.tail...)
}

func (e *metaEncoder) appendProto(b []byte, m *inventory.Meta) []byte {
	if e.needsTail(m) {
		// The generated code writes empty fields too, and the bytes must equal its output.
		tail := appendStringField(e.tail[:0], 2, "") // generateName
		tail = appendStringField(tail, 3, m.Namespace)
		tail = append(tail, "\x22\x00\x2a\x00\x32\x00\x38\x00"...) // selfLink, uid, resourceVersion, generation
		tail = appendTimeField(tail, 8, e.now)
		for key, value := range m.Labels.All {
			entry, start := openField(tail, 11)
			entry = appendStringField(entry, 1, key)
			entry = appendStringField(entry, 2, value)
			tail = closeField(entry, start)
		}
		e.tail = tail
	}
	b, start := openField(b, 1)
	b = appendStringField(b, 1, m.Name)
	return closeField(append(b, e.tail...), start)
}
