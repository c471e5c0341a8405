package kubelet

import (
	"strings"
	"testing"
	"unicode/utf8"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/eventtext"
)

func TestLongEventsAreShortened(t *testing.T) {
	fake := record.NewFakeRecorder(3)
	r := &eventRecorder{recorder: fake}
	long := strings.Repeat("€", eventtext.MaxBytes)
	r.Event(&v1.Pod{}, "", "", "image "+long+" is invalid")
	r.Eventf(&v1.Pod{}, "", "", "image %s is invalid", long)
	r.AnnotatedEventf(&v1.Pod{}, nil, "", "", "image %s is invalid", long)

	for range cap(fake.Events) {
		got := strings.TrimSpace(<-fake.Events)
		if len(got) > eventtext.MaxBytes || !utf8.ValidString(got) {
			t.Errorf("got %d bytes, valid: %t", len(got), utf8.ValidString(got))
		}
		if !strings.HasPrefix(got, "image €") || !strings.HasSuffix(got, "€ is invalid") {
			t.Errorf("the message has lost its beginning or its end: %.20q", got)
		}
	}
}
