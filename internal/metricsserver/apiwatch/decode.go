package apiwatch

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// maxObject bounds one object in protobuf, in bytes, as client-go bounds a watch event.
const maxObject = 16 << 20

// readAhead is large because HTTP/2 sends a window update after every read.
const readAhead = 128 << 10

// magic precedes the envelope (runtime.Unknown) of every object in Kubernetes' protobuf.
const magic = "k8s\x00"

// errMalformed is returned when completely received bytes cannot be decoded.
var errMalformed = errors.New("malformed response")

func malformed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", errMalformed, err)
}

type message interface{ Unmarshal([]byte) error }

// A decoder reads one response.
type decoder interface {
	// list calls item for each list item; the bytes are valid only during that call. A truncated
	// list is an error.
	list(meta *metav1.ListMeta, item func([]byte) error) error
	// event returns the next event of a watch, or io.EOF. It is valid until the next call.
	event() (metav1.WatchEvent, error)
	// object decodes an item, or the object of an event.
	object(data []byte, into message) error
}

func newDecoder(contentType string, body io.Reader) decoder {
	if strings.HasPrefix(contentType, runtime.ContentTypeProtobuf) {
		return &protoDecoder{r: bufio.NewReaderSize(body, readAhead)}
	}
	return jsonDecoder{json.NewDecoder(body)}
}

// responseError converts a response other than 200 to an error.
func responseError(resp *http.Response) error {
	var status metav1.Status
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxObject))
	if err == nil {
		err = newDecoder(resp.Header.Get("Content-Type"), http.NoBody).object(data, &status)
	}
	if err != nil || status.Code == 0 { // such as a proxy's error page
		status = metav1.Status{Code: int32(resp.StatusCode), Message: resp.Status}
	}
	// An overloaded server names its delay only in the header.
	if seconds, err := strconv.ParseInt(resp.Header.Get("Retry-After"), 10, 32); err == nil {
		status.Details = cmp.Or(status.Details, &metav1.StatusDetails{})
		status.Details.RetryAfterSeconds = int32(seconds)
	}
	return &apierrors.StatusError{ErrStatus: status}
}

type protoDecoder struct {
	r   *bufio.Reader
	buf bytes.Buffer
	// The generated code copies an object into these buffers, which are reused.
	eventBuf, objectBuf []byte
}

// Field numbers, of runtime.Unknown and every list.
const (
	envelopeRaw = 2
	listMeta    = 1
	listItems   = 2
)

func (d *protoDecoder) list(meta *metav1.ListMeta, item func([]byte) error) error {
	remaining, err := d.openEnvelope()
	for err == nil && remaining > 0 {
		var (
			field protowire.Number
			size  uint64
			data  []byte
		)
		field, size, err = d.header()
		if err != nil {
			return err
		}
		data, err = d.read(size)
		if err != nil {
			return err
		}
		consumed := uint64(protowire.SizeTag(field) + protowire.SizeBytes(len(data)))
		remaining -= min(remaining, consumed)
		switch field {
		case listMeta:
			err = malformed(meta.Unmarshal(data))
		case listItems:
			err = item(data)
		default:
		}
	}
	return err
}

// openEnvelope reads up to the object in an envelope, and returns its size in bytes.
func (d *protoDecoder) openEnvelope() (uint64, error) {
	prefix, err := d.read(uint64(len(magic)))
	if err != nil {
		return 0, err
	}
	if string(prefix) != magic {
		return 0, fmt.Errorf("%w: it begins with %q", errMalformed, prefix)
	}
	for {
		field, size, err := d.header()
		if err != nil || field == envelopeRaw {
			return size, err
		}
		if _, err := d.read(size); err != nil {
			return 0, err
		}
	}
}

// header reads the tag and length of a field. All fields of envelopes and lists are
// length-delimited.
func (d *protoDecoder) header() (field protowire.Number, size uint64, err error) {
	tag, err := binary.ReadUvarint(d.r)
	if err != nil {
		return 0, 0, err
	}
	field, kind := protowire.DecodeTag(tag)
	if kind != protowire.BytesType {
		return 0, 0, fmt.Errorf("%w: field %d has wire type %d", errMalformed, field, kind)
	}
	size, err = binary.ReadUvarint(d.r)
	return field, size, err
}

// read returns the next size bytes, which are valid until the next call.
func (d *protoDecoder) read(size uint64) ([]byte, error) {
	if size > maxObject {
		return nil, fmt.Errorf("%w: an object of %d bytes", errMalformed, size)
	}
	d.buf.Reset()
	_, err := io.CopyN(&d.buf, d.r, int64(size))
	return d.buf.Bytes(), err
}

func (d *protoDecoder) event() (event metav1.WatchEvent, err error) {
	// Each event is preceded by its length, in four bytes.
	prefix, err := d.read(4)
	if err != nil {
		return event, err
	}
	data, err := d.read(uint64(binary.BigEndian.Uint32(prefix)))
	if err != nil {
		return event, err
	}

	event.Object.Raw = d.eventBuf[:0]
	err = event.Unmarshal(data)
	d.eventBuf = event.Object.Raw
	return event, malformed(err)
}

func (d *protoDecoder) object(data []byte, into message) error {
	if wrapped, ok := bytes.CutPrefix(data, []byte(magic)); ok { // list items have no envelope
		envelope := runtime.Unknown{Raw: d.objectBuf[:0]}
		if err := envelope.Unmarshal(wrapped); err != nil {
			return malformed(err)
		}
		d.objectBuf = envelope.Raw
		data = envelope.Raw
	}
	return malformed(into.Unmarshal(data))
}

// jsonDecoder is for proxies and virtual clusters that lack protobuf.
type jsonDecoder struct{ *json.Decoder }

func (d jsonDecoder) list(meta *metav1.ListMeta, item func([]byte) error) error {
	var raw json.RawMessage
	return d.each('{', func() error {
		switch key, err := d.Token(); {
		case err != nil:
			return err
		case key == "metadata":
			return d.Decode(meta)
		case key != "items":
			return d.Decode(&raw)
		}
		return d.each('[', func() error {
			if err := d.Decode(&raw); err != nil {
				return err
			}
			return item(raw)
		})
	})
}

// each calls member for each member of the next object or array. null has no members.
func (d jsonDecoder) each(open json.Delim, member func() error) error {
	token, err := d.Token()
	if err != nil || token == nil {
		return err
	}
	if token != open {
		return fmt.Errorf("%w: %v in place of %v", errMalformed, token, open)
	}
	for d.More() {
		if err := member(); err != nil {
			return err
		}
	}
	_, err = d.Token()
	return err
}

func (d jsonDecoder) event() (event metav1.WatchEvent, err error) {
	err = d.Decode(&event)
	return event, err
}

func (jsonDecoder) object(data []byte, into message) error {
	return malformed(json.Unmarshal(data, into))
}
