package manifestevents

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// fakeEvents stores events, or returns a configured error.
type fakeEvents struct {
	mu     sync.Mutex
	fail   error
	names  map[string]bool
	events []string
}

func (f *fakeEvents) Create(_ context.Context, e *corev1.Event, _ metav1.CreateOptions) (*corev1.Event, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fail != nil {
		return nil, f.fail
	}
	if f.names[e.Name] {
		return nil, apierrors.NewAlreadyExists(corev1.Resource("events"), e.Name)
	}
	f.names[e.Name] = true
	f.events = append(f.events, e.InvolvedObject.APIVersion+" "+e.InvolvedObject.Kind+" "+e.InvolvedObject.Name+" "+e.Type+" "+e.Reason+" "+e.Message)
	return e, nil
}

func (f *fakeEvents) failWith(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fail = err
}

func (f *fakeEvents) take() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	events := f.events
	f.events = nil
	return events
}

func TestRecorder(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	synctest.Test(t, func(t *testing.T) {
		events := &fakeEvents{names: map[string]bool{}}
		r := New(Config{Node: "n1", Events: events, Log: slog.New(slog.NewTextHandler(t.Output(), nil))})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- r.Run(ctx) }()
		want := func(want ...string) {
			t.Helper()
			synctest.Wait()
			if diff := cmp.Diff(events.take(), want); diff != "" {
				t.Errorf("events (-got +want):\n%s", diff)
			}
		}
		problem := manifest.Problem{File: "a.yaml", Line: 3, Reason: manifest.ReasonSyntax, Message: "bad", Since: time.Now()}
		duplicate := manifest.Problem{File: "b.yaml", Line: 1, Object: health.Pod("default", "web"), Reason: manifest.ReasonDuplicate, Message: "twice"}
		const warn = "v1 Node n1 Warning InvalidManifest a.yaml:3: bad"
		const heal = "v1 Node n1 Normal ManifestHealed resolved: a.yaml:3: bad"

		r.Update("directory", []manifest.Problem{problem})
		want(warn)
		moved := problem
		moved.Line, moved.Since = 9, time.Now().Add(time.Hour)
		r.Update("directory", []manifest.Problem{moved})
		want()
		r.Update("api", []manifest.Problem{duplicate})
		want("v1 Node n1 Warning FailedValidation b.yaml:1: Pod default/web: twice")
		r.Update("directory", nil)
		want(heal)
		r.Update("directory", []manifest.Problem{problem})
		want(warn)

		// No event is lost while the API is down, but a problem resolved in the meantime is not
		// reported.
		events.failWith(errors.New("away"))
		r.Update("directory", []manifest.Problem{problem, {File: "c.yaml", Message: "brief"}})
		synctest.Wait()
		r.Update("directory", nil)
		want()
		events.failWith(nil)
		time.Sleep(5 * time.Second)
		want(heal)

		// An event that the API can never accept is not retried.
		events.failWith(apierrors.NewForbidden(corev1.Resource("events"), "x", errors.New("no")))
		r.Update("directory", []manifest.Problem{problem})
		synctest.Wait()
		events.failWith(nil)
		time.Sleep(time.Minute)
		want()

		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
}

func TestTruncate(t *testing.T) {
	for _, s := range []string{"short", strings.Repeat("é", 600), strings.Repeat("a", 1021) + "éé"} {
		got := truncate(s)
		if len(got) > maxMessage || !utf8.ValidString(got) {
			t.Errorf("%d bytes, valid %v", len(got), utf8.ValidString(got))
		}
		if len(s) <= maxMessage && got != s {
			t.Errorf("got %q, want it whole", got)
		}
	}
}
