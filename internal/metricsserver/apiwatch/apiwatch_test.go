package apiwatch

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
	"github.com/holdfast-dev/holdfast/test/harness/benchkit"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// wire encodes as an API server does.
type wire struct {
	runtime.SerializerInfo
	encoder runtime.Encoder
}

func wires() (all []wire) {
	scheme := runtime.NewScheme()
	utilruntime.Must(corev1.AddToScheme(scheme))
	codecs := serializer.NewCodecFactory(scheme)
	for _, info := range codecs.SupportedMediaTypes() {
		if info.StreamSerializer != nil {
			all = append(all, wire{info, codecs.EncoderForVersion(info.Serializer, corev1.SchemeGroupVersion)})
		}
	}
	return all
}

func (w wire) object(o runtime.Object) []byte { return []byte(runtime.EncodeOrDie(w.encoder, o)) }

func (w wire) list(version, next string, names ...string) []byte {
	list := &corev1.NodeList{ListMeta: metav1.ListMeta{ResourceVersion: version, Continue: next}}
	for _, name := range names {
		list.Items = append(list.Items, *node(name, "1"))
	}
	return w.object(list)
}

func (w wire) event(kind string, o runtime.Object) []byte {
	var frame bytes.Buffer
	stream := w.StreamSerializer
	utilruntime.Must(stream.Encode(&metav1.WatchEvent{Type: kind, Object: runtime.RawExtension{Raw: w.object(o)}}, stream.NewFrameWriter(&frame)))
	return frame.Bytes()
}

func node(name, version string) *corev1.Node {
	return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, ResourceVersion: version}}
}

// A trace is a sink that records its calls.
type trace []string

func (t *trace) BeginList()            {}
func (t *trace) EndList()              { *t = append(*t, "end") }
func (t *trace) Put(n *corev1.Node)    { *t = append(*t, "+"+n.Name) }
func (t *trace) Delete(n *corev1.Node) { *t = append(*t, "-"+n.Name) }

type transport func(*http.Request) (*http.Response, error)

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) { return t(r) }

// TestOutages simulates every failure of an API server. The tests of package metricsserver use a
// real one.
func TestOutages(t *testing.T) {
	const refuse, hang = 0, 1
	for _, w := range wires() {
		synctest.Test(t, func(t *testing.T) {
			whole := w.list("9", "", "a", "b")
			steps := []struct {
				ready, request string // checked before responding: a substring of Ready's error; verb, version and page
				code           int
				body           []byte
				delivered      trace
			}{
				{"being listed", "list 0", refuse, nil, nil},
				{"unavailable", "list 0", 403, w.object(&metav1.Status{Code: 403, Reason: metav1.StatusReasonForbidden}), nil},
				{"allow this server", "list 0", 502, []byte("<html>"), nil},
				{"unavailable", "list 0", 200, whole[:len(whole)-20], trace{"+a"}}, // delivered as it arrives
				{"unavailable", "list 0", 200, w.list("10", "page2", "a"), trace{"+a"}},
				{"unavailable", "list page2", 200, w.list("10", "", "b"), trace{"+b", "end"}},
				{"", "watch 10", 200, slices.Concat(w.event("ADDED", node("c", "11")), w.event("DELETED", node("a", "12")), w.event("BOOKMARK", node("", "20"))), trace{"+c", "-a"}},
				{"", "watch 20", refuse, nil, nil},
				{"", "watch 20", hang, nil, nil},
				{"", "watch 20", 429, nil, nil},
				{"", "watch 20", 200, w.event("MODIFIED", node("c", "21"))[:30], nil},
				{"", "watch 20", 200, w.event("ERROR", &metav1.Status{Code: 410, Reason: metav1.StatusReasonExpired}), nil},
				{"", "list 20", 200, w.list("30", ""), trace{"end"}},
				{"", "watch 30", hang, nil, nil},
			}
			var got, want trace
			var watcher *Watcher[corev1.Node, *corev1.Node]
			server := transport(func(r *http.Request) (*http.Response, error) {
				if len(steps) == 0 {
					return nil, errors.New("refused")
				}
				step, query, verb := steps[0], r.URL.Query(), "list "
				if steps = steps[1:]; query.Has("watch") {
					verb = "watch "
				}
				got, want = append(got, verb+query.Get("resourceVersion")+query.Get("continue")), append(append(want, step.request), step.delivered...)
				switch err := watcher.Ready(); {
				case (err == nil) != (step.ready == ""):
					t.Errorf("after %q: Ready says %v, want an error: %t", got, err, step.ready != "")
				case err != nil && !strings.Contains(err.Error(), step.ready):
					t.Errorf("after %q: Ready says %v, want %q", got, err, step.ready)
				}
				switch step.code {
				case refuse:
					return nil, errors.New("refused")
				case hang:
					<-r.Context().Done()
					return nil, r.Context().Err()
				}
				return &http.Response{StatusCode: step.code, Header: http.Header{"Content-Type": {w.MediaType}}, Body: io.NopCloser(bytes.NewReader(step.body))}, nil
			})
			watcher = New(Config{API: apiclient.Client{HTTP: &http.Client{Transport: server}}, Path: "/api/v1/nodes", Log: slog.New(slog.DiscardHandler)}, &got)
			stop := testkit.Run(t, watcher.Run)
			time.Sleep(time.Hour)
			stop()
			if diff := cmp.Diff(got, want); diff != "" || len(steps) > 0 {
				t.Errorf("%s, %d steps left (-got +want):\n%s", w.MediaType, len(steps), diff)
			}
		})
	}
}

// A truncated list must never be accepted as a shorter one, or the sink would drop the rest.
func TestTruncatedList(t *testing.T) {
	for _, w := range wires() {
		whole := w.list("9", "", "a", "b", "c")
		for size := range len(whole) + 1 {
			items := 0
			err := newDecoder(w.MediaType, bytes.NewReader(whole[:size])).list(&metav1.ListMeta{}, func([]byte) error { items++; return nil })
			if err == nil && items != 3 {
				t.Fatalf("%s, %d of %d bytes: got %d items without an error, want 3", w.MediaType, size, len(whole), items)
			}
			if err != nil && size == len(whole) {
				t.Fatalf("%s, %d of %d bytes: the whole list is rejected: %v", w.MediaType, size, len(whole), err)
			}
		}
	}
}

// FuzzDecoder looks for panics and endless loops.
func FuzzDecoder(f *testing.F) {
	for _, w := range wires() {
		f.Add(w.MediaType, w.list("1", "", "a"))
		f.Add(w.MediaType, w.event("ADDED", node("a", "1")))
	}
	f.Fuzz(func(_ *testing.T, media string, data []byte) {
		d := newDecoder(media, bytes.NewReader(data))
		_ = d.list(&metav1.ListMeta{}, func(item []byte) error { return d.object(item, &metav1.PartialObjectMetadata{}) })
		d = newDecoder(media, bytes.NewReader(data))
		for event, err := d.event(); err == nil; event, err = d.event() {
			_ = d.object(event.Object.Raw, &metav1.PartialObjectMetadata{})
		}
	})
}

// The API server compresses each batch of a streamed list's events as a gzip member of its own. An
// event must not wait for the next member.
func TestCompressedStream(t *testing.T) {
	for _, w := range wires() {
		synctest.Test(t, func(t *testing.T) {
			body, stream := io.Pipe()
			server := transport(func(r *http.Request) (*http.Response, error) {
				if !r.URL.Query().Has("sendInitialEvents") || r.Header.Get("Accept-Encoding") != "gzip" {
					t.Errorf("unexpected request %s, %v", r.URL, r.Header)
				}
				context.AfterFunc(r.Context(), func() { stream.CloseWithError(context.Canceled) })
				return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {w.MediaType}, "Content-Encoding": {"gzip"}}, Body: body}, nil
			})
			var got trace
			testkit.Run(t, New(Config{API: apiclient.Client{HTTP: &http.Client{Transport: server}}, Stream: true, Log: slog.New(slog.DiscardHandler)}, &got).Run)

			end := node("", "2")
			end.Annotations = map[string]string{metav1.InitialEventsAnnotationKey: "true"}
			want := trace{"+a", "end", "-a"}
			for i, event := range [][]byte{w.event("ADDED", node("a", "1")), w.event("BOOKMARK", end), w.event("DELETED", node("a", "3"))} {
				member := gzip.NewWriter(stream)
				_, err := member.Write(event)
				utilruntime.Must(err)
				utilruntime.Must(member.Flush())
				utilruntime.Must(member.Close())
				synctest.Wait()
				if !slices.Equal(got, want[:i+1]) {
					t.Errorf("%s: got %q, want %q", w.MediaType, got, want[:i+1])
				}
			}
		})
	}
}

// BenchmarkList decodes 1,000 nodes. All that the library allocates is in use at the same time.
func BenchmarkList(b *testing.B) {
	all := wires()
	w := all[slices.IndexFunc(all, func(w wire) bool { return w.MediaType == runtime.ContentTypeProtobuf })]
	n := node("edge-1", "1")
	for range 50 {
		n.Status.Images = append(n.Status.Images, corev1.ContainerImage{Names: []string{"registry.example/app@sha256:" + strings.Repeat("0", 64)}})
	}
	data := w.object(&corev1.NodeList{Items: slices.Repeat([]corev1.Node{*n}, 1000)})

	benchkit.Run(b, "own", func() error {
		d := newDecoder(w.MediaType, bytes.NewReader(data))
		return d.list(new(metav1.ListMeta), func(item []byte) error { return d.object(item, new(corev1.Node)) })
	})
	benchkit.Run(b, "library", func() error {
		body, err := io.ReadAll(bytes.NewReader(data))
		if err != nil {
			return err
		}
		_, _, err = w.Serializer.Decode(body, nil, new(corev1.NodeList))
		return err
	})
}
