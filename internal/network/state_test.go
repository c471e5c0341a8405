package network

import (
	"os"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/network/serviceproxy"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func TestRemedyForDamagedStateRetainsEnforcement(t *testing.T) {
	for defaults, wantSetting := range map[int]bool{0: true, instance.DefaultsOf030: false} {
		in := &instance.Instance{Root: t.TempDir(), Defaults: defaults}
		if err := os.Mkdir(in.Path("state"), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(statePath(in), []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := loadState(in)
		if err == nil || strings.Contains(err.Error(), "network.enforcePolicies") != wantSetting {
			t.Errorf("defaults %d: got %v; want the setting named: %t", defaults, err, wantSetting)
		}
	}
}

func TestStateAcrossStarts(t *testing.T) {
	policy := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "deny"}}
	pinned := func(address string) *v1.Service {
		return &v1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "web", UID: "uid"},
			Spec:       v1.ServiceSpec{Type: v1.ServiceTypeLoadBalancer, LoadBalancerIP: address},
		}
	}
	both := []runtime.Object{policy, pinned("192.0.2.2")}
	unpinned := serviceproxy.Pins{"uid": "192.0.2.2"}
	type start struct {
		objects []runtime.Object
		enforce *bool
		want    state
	}
	for name, tc := range map[string]struct {
		defaults int
		starts   []start
	}{
		"new":                      {instance.DefaultsOf030, []start{{objects: both}}},
		"upgraded without objects": {0, []start{{}, {objects: both}}},
		"upgraded, then turned on": {0, []start{
			{both, nil, state{IgnorePolicies: true, Unpinned: unpinned}},
			{both, nil, state{IgnorePolicies: true, Unpinned: unpinned}},
			{both, new(true), state{Unpinned: unpinned}},
			{both, nil, state{Unpinned: unpinned}},
		}},
		"upgraded, then the objects change": {0, []start{
			{both, nil, state{IgnorePolicies: true, Unpinned: unpinned}},
			{objects: []runtime.Object{pinned("192.0.2.3")}},
			{objects: both},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			in := &instance.Instance{Root: t.TempDir(), Defaults: tc.defaults}
			if err := os.Mkdir(in.Path("state"), 0o700); err != nil {
				t.Fatal(err)
			}
			for i, s := range tc.starts {
				last, err := loadState(in)
				if err != nil {
					t.Fatal(err)
				}
				got, err := nextState(t.Context(), fake.NewSimpleClientset(s.objects...), nodeconfig.Network{EnforcePolicies: s.enforce}, last)
				if err != nil {
					t.Fatal(err)
				}
				if err := saveState(in, got); err != nil || !got.equal(s.want) {
					t.Errorf("start %d: got %+v, %v; want %+v", i, got, err, s.want)
				}
			}
		})
	}
}
