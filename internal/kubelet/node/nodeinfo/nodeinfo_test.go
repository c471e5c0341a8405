package nodeinfo

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

type fakeState struct {
	node *v1.Node
	ips  []string
}

func (s *fakeState) Node() *v1.Node    { return s.node }
func (s *fakeState) HostIPs() []string { return s.ips }

// TestObjectAge checks valid and invalid values of the annotation node.alpha.kubernetes.io/ttl.
func TestObjectAge(t *testing.T) {
	for annotation, want := range map[string]time.Duration{
		"": time.Minute, "0": time.Minute, "15": time.Minute, "300": 5 * time.Minute,
		"-1": time.Minute, "5m": time.Minute, "99999999999999": time.Minute,
	} {
		node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{v1.ObjectTTLAnnotationKey: annotation}}}
		if got := New(Config{State: &fakeState{node: node}}).ObjectTTL(); got != want {
			t.Errorf("%q: got %v, want %v", annotation, got, want)
		}
	}
}

// TestCheckpointFallback checks that the checkpointed Node describes the node until the API
// responds, but never stands in for what only the API can confirm.
func TestCheckpointFallback(t *testing.T) {
	node := func(origin string) *v1.Node {
		return &v1.Node{
			ObjectMeta: metav1.ObjectMeta{UID: types.UID(origin), Labels: map[string]string{"origin": origin}},
			Status:     v1.NodeStatus{VolumesInUse: []v1.UniqueVolumeName{"data"}},
		}
	}
	state := &fakeState{}
	info := New(Config{State: state, Restored: func() *v1.Node { return node("checkpoint") }})

	if got := info.Labels()["origin"]; got != "checkpoint" {
		t.Errorf("before registration: got labels of %q, want the checkpoint's", got)
	}
	if uid, err := info.UID(t.Context()); !errors.Is(err, ErrNotRegistered) || info.VolumeInUse("data") {
		t.Errorf("before registration: got UID %q, %v, volume in use %t; want neither", uid, err, info.VolumeInUse("data"))
	}

	state.node = node("api")
	if got := info.Labels()["origin"]; got != "api" {
		t.Errorf("after registration: got labels of %q, want the API's", got)
	}
	if uid, err := info.UID(t.Context()); err != nil || uid != "api" || !info.VolumeInUse("data") {
		t.Errorf("after registration: got UID %q, %v, volume in use %t; want the API's", uid, err, info.VolumeInUse("data"))
	}
}

func TestHostIP(t *testing.T) {
	for name, test := range map[string]struct {
		fixed      []netip.Addr
		discovered []string
		want       string
	}{
		"unknown":    {},
		"discovered": {discovered: []string{"192.0.2.1", "2001:db8::1"}, want: "192.0.2.1"},
		"fixed":      {fixed: []netip.Addr{netip.MustParseAddr("192.0.2.2")}, discovered: []string{"192.0.2.1"}, want: "192.0.2.2"},
	} {
		if got := New(Config{IPs: test.fixed, State: &fakeState{ips: test.discovered}}).HostIP(); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
