package rules

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestPrivateMountHasARemedy(t *testing.T) {
	status := &v1.ContainerStatus{Name: "c", State: v1.ContainerState{Waiting: &v1.ContainerStateWaiting{
		Reason:  "CreateContainerError",
		Message: `failed to generate spec: path "/srv/a b/c" is mounted on "/srv/a b" but it is not a shared or slave mount`,
	}}}
	p, _ := new(evaluation).waitingContainer(&v1.Pod{}, status)
	if want := "mount --make-rshared '/srv/a b'"; !strings.Contains(string(p.Hint), want) {
		t.Errorf("got the remedy %q, want %q in it", p.Hint, want)
	}
}
