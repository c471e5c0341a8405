package localapi

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kube/eventtext"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func testEventLimit(t *testing.T, s *Server) {
	const namespace, other, fitting = "event-limit", "event-limit-other", 5
	create := func(as kubernetes.Interface, in string) error {
		_, err := as.CoreV1().Events(in).Create(t.Context(), &corev1.Event{
			ObjectMeta:     metav1.ObjectMeta{GenerateName: "large-"},
			InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: in, Name: "web"},
			Reason:         strings.Repeat("x", eventBytesPerHour/(fitting+1)*11/10),
		}, metav1.CreateOptions{})
		return err
	}

	limited := limitedClient(t, s, namespace)
	event := &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Name: "long", Finalizers: []string{"example.com/keep"}},
		InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: namespace, Name: "web"},
		Message:        strings.Repeat("x", 2*eventtext.MaxBytes),
	}
	if _, err := limited.CoreV1().Events(namespace).Create(t.Context(), event, metav1.CreateOptions{}); !apierrors.IsForbidden(err) {
		t.Errorf("with a finalizer: got %v, want it forbidden", err)
	}
	event.Finalizers = nil
	stored, err := clientFor(t, s.AdminConfig()).CoreV1().Events(namespace).Create(t.Context(), event, metav1.CreateOptions{})
	testkit.Must(t, err)
	if len(stored.Message) > eventtext.MaxBytes {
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
}
