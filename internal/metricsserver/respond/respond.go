// Package respond writes HTTP responses by the conventions of the Kubernetes API: content
// negotiation, Status objects, and gzip for large bodies.
//
// Write errors are not reported, since they only mean that the client has disconnected.
package respond

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/munnerz/goautoneg"
	"google.golang.org/protobuf/encoding/protowire"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/yaml"
)

// The media types.
const (
	JSON     = runtime.ContentTypeJSON
	YAML     = runtime.ContentTypeYAML
	Protobuf = runtime.ContentTypeProtobuf
)

// A Format is a negotiated response format.
type Format struct {
	Media  string                  // JSON, YAML or Protobuf
	As     schema.GroupVersionKind // such as a Table; empty for the object itself
	Pretty bool                    // JSON is indented
}

// Plain reports whether f requests the object itself.
func Plain(f Format) bool { return f.As.Empty() }

// Negotiate returns the best offered format for a request's Accept header, or an error with status
// 406.
func Negotiate(r *http.Request, offered func(Format) bool) (Format, error) {
	accept := r.Header.Get("Accept")
	if accept == "" {
		accept = JSON
	}
	all := []string{JSON, YAML, Protobuf}
	for _, clause := range goautoneg.ParseAccept(accept) {
		p := clause.Params
		requested := clause.Type + "/" + clause.SubType
		for _, media := range all {
			f := Format{Media: media, As: schema.GroupVersionKind{Group: p["g"], Version: p["v"], Kind: p["as"]}}
			isAccepted := requested == media || requested == "application/*" || requested == "*/*"
			if isAccepted && offered(f) {
				f.Pretty = media == JSON && (p["pretty"] == "1" || wantsPretty(r))
				return f, nil
			}
		}
	}

	all = slices.DeleteFunc(all, func(media string) bool { return !offered(Format{Media: media}) })
	return Format{}, &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusNotAcceptable, Reason: metav1.StatusReasonNotAcceptable,
		Message: "only the following media types are accepted: " + strings.Join(all, ", "),
	}}
}

// wantsPretty is kube-apiserver's guess at whether a person is reading.
func wantsPretty(r *http.Request) bool {
	if text := r.URL.Query().Get("pretty"); text != "" {
		pretty, err := strconv.ParseBool(text)
		return pretty && err == nil
	}
	agent := r.UserAgent()
	return strings.HasPrefix(agent, "curl") || strings.HasPrefix(agent, "Wget") || strings.HasPrefix(agent, "Mozilla/5.0")
}

// A Message is an API object that has a protobuf form. Its TypeMeta must be set.
type Message interface {
	runtime.Object
	Marshal() ([]byte, error)
}

// Object writes a small object with a status code.
func Object(w http.ResponseWriter, f Format, code int, object Message) {
	data, err := marshal(f, object)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	contentType := f.Media
	if !Plain(f) {
		contentType += ";g=" + f.As.Group + ";v=" + f.As.Version + ";as=" + f.As.Kind
	}
	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(code)
	_, _ = w.Write(data)
}

// Cacheable is like Object with status 200, but adds an ETag, and responds with 304 if the client
// has that version. The aggregator polls discovery that way.
func Cacheable(w http.ResponseWriter, r *http.Request, f Format, object Message) error {
	data, err := object.Marshal()
	if err != nil {
		return err
	}
	tag := fmt.Sprintf(`"%X"`, sha256.Sum256(data))
	w.Header().Set("ETag", tag)
	w.Header().Set("Vary", "Accept")
	w.Header().Set("Cache-Control", "public")
	if r.Header.Get("If-None-Match") == tag {
		w.WriteHeader(http.StatusNotModified)
	} else {
		Object(w, f, http.StatusOK, object)
	}
	return nil
}

func marshal(f Format, object Message) ([]byte, error) {
	switch {
	case f.Media == Protobuf:
		raw, err := object.Marshal()
		head := AppendEnvelope(nil, object.GetObjectKind().GroupVersionKind(), len(raw))
		return slices.Concat(head, raw, []byte(EnvelopeEnd)), err
	case f.Media == YAML:
		return yaml.Marshal(object)
	case f.Pretty:
		return json.MarshalIndent(object, "", "  ")
	}
	data, err := json.Marshal(object)
	return append(data, '\n'), err
}

// AppendEnvelope appends what precedes an object of size bytes in Kubernetes' protobuf: the
// magic number and the beginning of a runtime.Unknown. EnvelopeEnd follows the object.
func AppendEnvelope(b []byte, kind schema.GroupVersionKind, size int) []byte {
	tag := func(b []byte, n protowire.Number) []byte { return protowire.AppendTag(b, n, protowire.BytesType) }
	typeMeta := protowire.AppendString(tag(nil, 1), kind.GroupVersion().String())
	typeMeta = protowire.AppendString(tag(typeMeta, 2), kind.Kind)
	b = append(b, "k8s\x00"...)
	b = protowire.AppendBytes(tag(b, 1), typeMeta)
	return protowire.AppendVarint(tag(b, 2), uint64(size))
}

// EnvelopeEnd is the empty contentEncoding and contentType of a runtime.Unknown.
const EnvelopeEnd = "\x1a\x00\x22\x00"

// Error writes err as a Status. Any error other than an *apierrors.StatusError gets code 500.
func Error(w http.ResponseWriter, r *http.Request, err error) {
	known, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok {
		known = apierrors.NewInternalError(err)
	}
	status := known.ErrStatus
	status.Kind = "Status"
	status.APIVersion = "v1"
	if seconds, ok := apierrors.SuggestsClientDelay(known); ok {
		w.Header().Set("Retry-After", strconv.Itoa(seconds))
	}
	f, err := Negotiate(r, Plain)
	if err != nil {
		f = Format{Media: JSON}
	}
	Object(w, f, int(status.Code), &status)
}

// Generic returns kube-apiserver's generic error for a status code, such as 404 for an unknown
// path.
func Generic(code int) error {
	err := apierrors.NewGenericServerResponse(code, "", schema.GroupResource{}, "", "", 0, false)
	err.ErrStatus.Details = &metav1.StatusDetails{}
	return err
}
