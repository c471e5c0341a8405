package localapi

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func testEventLimit(t *testing.T, s *Server) {
	const namespace, other, fitting = "event-limit", "event-limit-other", 10
	create := func(as kubernetes.Interface, in string) error {
		_, err := as.CoreV1().Events(in).Create(t.Context(), &corev1.Event{
			ObjectMeta:     metav1.ObjectMeta{GenerateName: "large-"},
			InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: in, Name: "web"},
			Reason:         strings.Repeat("x", eventsPerHour*eventBytes/fitting*98/100),
		}, metav1.CreateOptions{})
		return err
	}

	limited := limitedClient(t, s, namespace)
	event := &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Name: "long", Finalizers: []string{"example.com/keep"}},
		InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: namespace, Name: "web"},
		Message:        strings.Repeat("x", 2*maxEventMessage),
	}
	if _, err := limited.CoreV1().Events(namespace).Create(t.Context(), event, metav1.CreateOptions{}); !apierrors.IsForbidden(err) {
		t.Errorf("with a finalizer: got %v, want it forbidden", err)
	}
	event.Finalizers = nil
	stored, err := clientFor(t, s.AdminConfig()).CoreV1().Events(namespace).Create(t.Context(), event, metav1.CreateOptions{})
	testkit.Must(t, err)
	if len(stored.Message) > maxEventMessage {
		t.Errorf("stored a message of %d bytes", len(stored.Message))
	}

	for range fitting {
		testkit.Must(t, create(limited, namespace))
	}
	if err := create(limited, namespace); !apierrors.IsForbidden(err) {
		t.Errorf("beyond the limit: got %v, want it forbidden", err)
	}
	testkit.Must(t, create(clientFor(t, s.AdminConfig()), namespace))
	testkit.Must(t, create(limitedClient(t, s, other), other))
	if problems := s.RejectedEvents(); len(problems) != 1 || problems[0].Object.Name != namespace {
		t.Errorf("got %v, want one problem of the namespace %s", problems, namespace)
	}

	// An ordinary Event counts once, with all that the API adds to it.
	ordinary, err := limitedClient(t, s, "event-size").EventsV1().Events("event-size").Create(t.Context(), &eventsv1.Event{
		ObjectMeta: metav1.ObjectMeta{Name: "web-6d4b75cb6d-x7k2p.17f3a5b2c9d8e1f0"}, EventTime: metav1.NowMicro(),
		Regarding:           corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: "event-size", Name: "web-6d4b75cb6d-x7k2p", UID: stored.UID},
		ReportingController: "example.com/operator", ReportingInstance: "operator-5f7b8c9d4-abcde",
		Type: "Warning", Action: "Reconcile", Reason: "ReconcileFailed", Note: strings.Repeat("x", 1024),
	}, metav1.CreateOptions{})
	testkit.Must(t, err)
	if ordinary.Size() >= eventBytes {
		t.Errorf("an Event with the longest note takes %d bytes, want less than %d", ordinary.Size(), eventBytes)
	}
}

func TestEventBudgets(t *testing.T) {
	var b eventBudgets
	now := time.Now()
	written := 0
	for b.spend("a", 1, now) {
		written++
	}
	if exceeded := b.exceeded(now); written != eventsPerHour || len(exceeded) != 1 {
		t.Errorf("got %d Events and the warnings %v, want %d and one", written, exceeded, eventsPerHour)
	}

	now = now.Add(time.Hour + time.Second)
	if exceeded := b.exceeded(now); len(exceeded) > 0 {
		t.Errorf("after an hour: got the warnings %v", exceeded)
	}
	if b.spend("b", 1, now); len(b.byNamespace) != 1 {
		t.Errorf("got %d budgets, want the idle one removed", len(b.byNamespace))
	}
}
