package nodeinfo

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

type fakeState struct{ node, local *v1.Node }

func (s *fakeState) Node() *v1.Node      { return s.node }
func (s *fakeState) LocalNode() *v1.Node { return s.local }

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
			Status:     v1.NodeStatus{VolumesInUse: []v1.UniqueVolumeName{"data"}, VolumesAttached: []v1.AttachedVolume{{Name: "disk"}}},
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
	if info.VolumeAttached("disk") {
		t.Error("before registration: a volume counts as attached")
	}

	state.node = node("api")
	if !info.VolumeAttached("disk") || info.VolumeAttached("data") {
		t.Error("after registration: exactly the volumes in volumesAttached must count as attached")
	}
	if got := info.Labels()["origin"]; got != "api" {
		t.Errorf("after registration: got labels of %q, want the API's", got)
	}
	if uid, err := info.UID(t.Context()); err != nil || uid != "api" || !info.VolumeInUse("data") {
		t.Errorf("after registration: got UID %q, %v, volume in use %t; want the API's", uid, err, info.VolumeInUse("data"))
	}
}

// nodeAt returns a Node with an address, if that is not empty, and with memory.
func nodeAt(address, memory string) *v1.Node {
	node := &v1.Node{Status: v1.NodeStatus{Allocatable: v1.ResourceList{v1.ResourceMemory: resource.MustParse(memory)}}}
	if address != "" {
		node.Status.Addresses = []v1.NodeAddress{{Type: v1.NodeInternalIP, Address: address}}
	}
	return node
}

func TestSourcesOfAddressAndResources(t *testing.T) {
	api, host, saved := nodeAt("192.0.2.1", "1"), nodeAt("192.0.2.2", "2"), nodeAt("192.0.2.3", "3")
	for name, test := range map[string]struct {
		fixed            []netip.Addr
		api, host, saved *v1.Node
		wantIP           string
		wantMemory       int64
	}{
		"unknown":                        {},
		"the API":                        {api: api, host: host, saved: saved, wantIP: "192.0.2.1", wantMemory: 1},
		"fixed":                          {fixed: []netip.Addr{netip.MustParseAddr("192.0.2.4")}, api: api, wantIP: "192.0.2.4", wantMemory: 1},
		"the API's Node has no address":  {api: nodeAt("", "1"), host: host, wantIP: "192.0.2.2", wantMemory: 1},
		"only the host":                  {host: host, wantIP: "192.0.2.2", wantMemory: 2},
		"the checkpoint and the host":    {host: host, saved: saved, wantIP: "192.0.2.2", wantMemory: 3},
		"a cloud has chosen the address": {host: nodeAt("", "2"), saved: saved, wantIP: "192.0.2.3", wantMemory: 3},
	} {
		info := New(Config{IPs: test.fixed, State: &fakeState{test.api, test.host}, Restored: func() *v1.Node { return test.saved }})
		if got := info.HostIP(); got != test.wantIP {
			t.Errorf("%s: got address %q, want %q", name, got, test.wantIP)
		}
		for _, free := range []v1.ResourceList{info.Allocatable(), info.CRINode(criconfig.Node{}).Allocatable} {
			if got := free.Memory().Value(); got != test.wantMemory {
				t.Errorf("%s: got memory %d, want %d", name, got, test.wantMemory)
			}
		}
		if test.host != nil && info.Node() == test.host {
			t.Errorf("%s: admission would use the host's description", name)
		}
	}
}

func TestHostIPs(t *testing.T) {
	for text, want := range map[string][]string{
		"":                                nil,
		"Hostname=n1":                     nil,
		"InternalIP=10.0.0.1 Hostname=n1": {"10.0.0.1"},

		"ExternalIP=192.0.2.1 InternalIP=10.0.0.1": {"10.0.0.1"},
		"ExternalIP=192.0.2.1":                     {"192.0.2.1"},
		"ExternalIP=192.0.2.1 InternalIP=a":        {"192.0.2.1"},

		"InternalIP=10.0.0.1 InternalIP=10.0.0.2 InternalIP=fd00::1 InternalIP=fd00::2": {"10.0.0.1", "fd00::1"},
		"ExternalIP=192.0.2.1 ExternalIP=2001:db8::1 InternalIP=fd00::1":                {"fd00::1", "192.0.2.1"},
	} {
		var reported []v1.NodeAddress
		for pair := range strings.FieldsSeq(text) {
			kind, address, _ := strings.Cut(pair, "=")
			reported = append(reported, v1.NodeAddress{Type: v1.NodeAddressType(kind), Address: address})
		}
		if got := hostIPs(reported); !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", text, got, want)
		}
	}
}
