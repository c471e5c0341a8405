package nodestatus

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestCreatesNode checks that a new Node reflects the Registration.
func TestCreatesNode(t *testing.T) {
	own := v1.Taint{Key: "ours", Effect: v1.TaintEffectNoSchedule}
	tests := []struct {
		name   string
		reg    Registration
		taints []v1.Taint
	}{
		{"nothing", Registration{}, nil},
		{"taints", Registration{Taints: []v1.Taint{own}, ProviderID: "kind://a/b"}, []v1.Taint{own}},
		{"a cloud", Registration{Taints: []v1.Taint{own}, ExternalCloud: true}, []v1.Taint{
			own, {Key: "node.cloudprovider.kubernetes.io/uninitialized", Value: "true", Effect: v1.TaintEffectNoSchedule},
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rig := newRig()
				tt.reg.Labels = map[string]string{"site": "a", "kubernetes.io/arch": "other"}
				rig.cfg.Registration, rig.cfg.Features = tt.reg, []string{"A", "B"}
				rig.cfg.Hostname = "host"
				reporter := rig.start(t)
				<-reporter.Registered()
				node := rig.api.current()
				if diff := cmp.Diff(node.Spec.Taints, tt.taints); diff != "" {
					t.Errorf("taints (-got +want):\n%s", diff)
				}
				for key, want := range map[string]string{"site": "a", "kubernetes.io/hostname": "host", "kubernetes.io/os": "linux", "beta.kubernetes.io/os": "linux"} {
					if node.Labels[key] != want {
						t.Errorf("label %s is %q, want %q", key, node.Labels[key], want)
					}
				}
				if node.Spec.ProviderID != tt.reg.ProviderID || !slices.Equal(node.Status.DeclaredFeatures, []string{"A", "B"}) {
					t.Errorf("provider %q, features %v", node.Spec.ProviderID, node.Status.DeclaredFeatures)
				}
			})
		})
	}
}

// TestReconciles checks which parts of an existing Node are corrected and which are preserved.
func TestReconciles(t *testing.T) {
	const provided = ProvidedAnnotation
	tests := []struct {
		name               string
		labels, wantLabels map[string]string // expected subset afterwards; an empty value means absent
		annotations, left  map[string]string
	}{
		{
			name:       "standard labels",
			labels:     map[string]string{"kubernetes.io/hostname": "wrong", "beta.kubernetes.io/arch": "wrong"},
			wantLabels: map[string]string{"kubernetes.io/hostname": "n1", "beta.kubernetes.io/os": "linux", "topology.kubernetes.io/zone": "z"},
		},
		{
			name:       "other labels are unchanged",
			labels:     map[string]string{"site": "b", "node-role.kubernetes.io/worker": ""},
			wantLabels: map[string]string{"site": "b", "rack": ""},
		},
		{
			name:        "a stale provided address",
			annotations: map[string]string{provided: "10.0.0.9", "theirs": "x"},
			left:        map[string]string{provided: "", "theirs": "x", attachedByController: "true"},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rig := newRig()
				rig.cfg.Registration.Labels = map[string]string{"site": "a", "rack": "7", "topology.kubernetes.io/zone": "z"}
				rig.api.node = &v1.Node{
					ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "old", Labels: tt.labels, Annotations: tt.annotations},
					Spec:       v1.NodeSpec{PodCIDR: "10.1.0.0/24", PodCIDRs: []string{"10.1.0.0/24", "fd01::/64"}, ProviderID: "theirs://x"},
				}
				reporter := rig.start(t)
				<-reporter.Ready()
				node := rig.api.current()
				for key, want := range tt.wantLabels {
					if node.Labels[key] != want {
						t.Errorf("label %s is %q, want %q", key, node.Labels[key], want)
					}
				}
				for key, want := range tt.left {
					if node.Annotations[key] != want {
						t.Errorf("annotation %s is %q, want %q", key, node.Annotations[key], want)
					}
				}
				if node.Spec.PodCIDR != "10.1.0.0/24" || node.Spec.ProviderID != "theirs://x" {
					t.Errorf("spec %+v", node.Spec)
				}
				if got := rig.runtime.recorded(); !slices.Equal(got, []string{"10.1.0.0/24,fd01::/64"}) {
					t.Errorf("the runtime received the pod CIDRs %q", got)
				}
				// Required metadata is restored at run time; the rest is left unchanged.
				rig.api.set(func() { rig.api.node.Labels = map[string]string{"kubernetes.io/os": "plan9"} })
				after(15 * time.Second)
				if labels := rig.api.current().Labels; labels["kubernetes.io/os"] != "linux" || labels["kubernetes.io/arch"] == "" || labels["site"] != "" {
					t.Errorf("labels after an external change: %v", labels)
				}
			})
		})
	}
}

// TestCloudAddresses checks that the cloud controller's addresses are preserved.
func TestCloudAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		rig.cfg.Addresses = NewAddressFinder(AddressConfig{Node: "n1", Hostname: "n1", ExternalCloud: true})
		reporter := rig.start(t)
		<-reporter.Ready()
		if got := rig.api.current().Status.Addresses; len(got) != 1 || got[0].Type != v1.NodeHostName {
			t.Errorf("before the cloud: %v", got)
		}
		cloud := []v1.NodeAddress{{Type: v1.NodeInternalIP, Address: "10.5.0.1"}, {Type: v1.NodeExternalIP, Address: "192.0.2.5"}}
		rig.api.set(func() { rig.api.node.Status.Addresses = cloud })
		after(time.Minute)
		if diff := cmp.Diff(rig.api.current().Status.Addresses, cloud); diff != "" {
			t.Errorf("addresses (-got +want):\n%s", diff)
		}
	})
}

// TestAddressesUnknown checks that the rest of the status is reported while no address is found.
func TestAddressesUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		rig.cfg.Addresses = NewAddressFinder(AddressConfig{Node: "n1", Hostname: "n1", IPs: []netip.Addr{netip.MustParseAddr("192.0.2.77")}})
		rig.api.node = &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}, Status: v1.NodeStatus{Addresses: []v1.NodeAddress{{Type: v1.NodeInternalIP, Address: "10.0.0.3"}}}}
		reporter := rig.start(t)
		<-reporter.Ready()
		if got := rig.api.current().Status.Addresses; len(got) != 1 || got[0].Address != "10.0.0.3" {
			t.Errorf("addresses %v, want those that were there", got)
		}
	})
}

// TestNeverRegisters checks that the Reporter waits for an externally created Node, then maintains
// its status, its Lease, the platform labels and the address for the cloud controller.
func TestNeverRegisters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		rig.cfg.Registration.Never = true
		rig.cfg.Addresses = NewAddressFinder(AddressConfig{IPs: []netip.Addr{netip.MustParseAddr("192.0.2.77")}, ExternalCloud: true})
		reporter := rig.start(t)
		after(time.Minute)
		if rig.api.current() != nil || rig.api.count("create node") != 0 || rig.api.count("create lease") != 0 {
			t.Fatal("it registered")
		}
		rig.api.set(func() { rig.api.node = &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "theirs"}} })
		<-reporter.Ready()
		after(time.Second)
		wantAnnotations := map[string]string{ProvidedAnnotation: "192.0.2.77"}
		if node := rig.api.current(); !maps.Equal(node.Labels, PlatformLabels()) || !maps.Equal(node.Annotations, wantAnnotations) || !isReady(node) {
			t.Errorf("node %+v", node)
		}
		if rig.api.count("create lease") != 1 {
			t.Error("no lease")
		}
		rig.api.set(func() { rig.api.node = nil })
		after(time.Minute)
		if rig.api.current() != nil {
			t.Error("it registered after the Node was deleted")
		}
	})
}

// TestAdoptsWithoutCreatePermission checks that a kubelet that may not create a Node adopts an
// existing one.
func TestAdoptsWithoutCreatePermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		rig.api.mayNotCreate = true
		reporter := rig.start(t)
		after(time.Minute)
		rig.api.set(func() { rig.api.node = &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "theirs"}} })
		<-reporter.Ready()
		if node := rig.api.current(); node.UID != "theirs" || node.Labels["kubernetes.io/hostname"] != "n1" {
			t.Errorf("node %+v", node.ObjectMeta)
		}
	})
}

// TestAdoptsWithoutWrites checks that an existing Node is adopted, and the node becomes ready,
// while the API rejects every write.
func TestAdoptsWithoutWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		rig.api.readOnly = true
		rig.api.node = &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "old"}}
		reporter := rig.start(t)
		<-reporter.Registered()
		<-reporter.Ready()
		if err := reporter.WriteErr(); err == nil || !strings.Contains(err.Error(), "failed calling webhook") {
			t.Errorf("WriteErr() = %v, want the rejection", err)
		}

		rig.api.set(func() { rig.api.readOnly = false })
		after(time.Minute)
		node := rig.api.current()
		if node.UID != "old" || node.Labels["kubernetes.io/hostname"] != "n1" || !isReady(node) {
			t.Errorf("once writes succeed, the Node is %+v", node)
		}
		if err := reporter.WriteErr(); err != nil {
			t.Errorf("once writes succeed, WriteErr() = %v", err)
		}
	})
}

// TestAdoptsWithCurrentResources checks that admission never sees the resources that an earlier
// kubelet has stored: neither before the first report, nor while the API rejects reports.
func TestAdoptsWithCurrentResources(t *testing.T) {
	for name, memory := range map[string]string{"the host has grown": "500Mi", "the host has shrunk": "8Gi"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				stored := v1.ResourceList{v1.ResourceMemory: resource.MustParse(memory), "example.org/gpu": resource.MustParse("2")}
				check := func(when string, node *v1.Node) {
					t.Helper()
					free := node.Status.Allocatable
					gpus := free["example.org/gpu"]
					if node.Status.Capacity.Memory().String() != "1Gi" || free.Memory().String() != "924Mi" || gpus.Value() != 2 {
						t.Errorf("%s: capacity %v, allocatable %v; want 1Gi of memory, 924Mi of it allocatable, and 2 GPUs", when, node.Status.Capacity, free)
					}
				}
				rig := newRig()
				rig.api.readOnly = true
				rig.api.node = &v1.Node{
					ObjectMeta: metav1.ObjectMeta{Name: "n1"},
					Status:     v1.NodeStatus{Capacity: stored.DeepCopy(), Allocatable: stored.DeepCopy()},
				}

				adopter := New(rig.cfg)
				if err := adopter.tryRegister(t.Context()); err != nil {
					t.Fatal(err)
				}
				check("before the first report", adopter.Node())

				reporter := rig.start(t)
				<-reporter.Ready()
				check("after a rejected report", reporter.Node())

				rig.api.set(func() { rig.api.readOnly = false })
				after(time.Minute)
				check("in the API", rig.api.current())
			})
		})
	}
}

// TestOtherResources checks that other owners' resources are preserved, and stale ones removed.
func TestOtherResources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		two := resource.MustParse("2")
		rig.api.node = &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}, Status: v1.NodeStatus{
			Capacity:    v1.ResourceList{"example.org/gpu": two, "hugepages-1Gi": two, "attachable-volumes-x": two},
			Allocatable: v1.ResourceList{"example.org/gpu": two, "hugepages-1Gi": two, "example.org/gone": two},
		}}
		reporter := rig.start(t)
		<-reporter.Ready()
		status := rig.api.current().Status
		gpus, free := status.Capacity["example.org/gpu"], status.Allocatable["example.org/gpu"]
		if gpus.Value() != 2 || free.Value() != 2 {
			t.Errorf("capacity %v, allocatable %v, want 2", &gpus, &free)
		}
		for _, name := range []v1.ResourceName{"hugepages-1Gi", "example.org/gone"} {
			_, capacity := status.Capacity[name]
			_, allocatable := status.Allocatable[name]
			if capacity || allocatable {
				t.Errorf("%s is still there: %v, %v", name, capacity, allocatable)
			}
		}
		if _, ok := status.Capacity["attachable-volumes-x"]; !ok {
			t.Error("another's resource is gone")
		}
	})
}

// TestRebooted checks that a new boot ID causes one event, and so does a short cordon.
func TestRebooted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		rig.api.node = &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "uid"}, Status: v1.NodeStatus{NodeInfo: v1.NodeSystemInfo{BootID: "before"}}}
		reporter := rig.start(t)
		<-reporter.Ready()
		after(time.Minute)
		if n := strings.Count(rig.api.recorded(), "Rebooted"); n != 1 {
			t.Errorf("%d events: %s", n, rig.api.recorded())
		}
		rig.api.set(func() { rig.api.node.Spec.Unschedulable = true })
		after(15 * time.Second)
		rig.api.set(func() { rig.api.node.Spec.Unschedulable = false })
		after(15 * time.Second)
		if recorded := rig.api.recorded(); !strings.HasSuffix(recorded, "NodeNotSchedulable NodeSchedulable") {
			t.Errorf("events %q", recorded)
		}
		if got := reporter.reference().UID; got != "uid" {
			t.Errorf("the events have the UID %q, want the Node's", got)
		}
	})
}

// TestMachineUnreadable checks that unreadable host info makes the node NotReady with the cause,
// and preserves the previous values.
func TestMachineUnreadable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		reporter := rig.start(t)
		<-reporter.Ready()
		rig.machine.set("", errors.New("no meminfo"))
		after(15 * time.Second)
		node := rig.api.current()
		if c := find(t, node, v1.NodeReady); c.Status != v1.ConditionFalse || c.Message != "read host info: no meminfo" {
			t.Errorf("Ready = %+v", c)
		}
		if node.Status.Capacity.Cpu().Value() != 2 || node.Status.NodeInfo.KernelVersion != "6.1" {
			t.Errorf("status %+v", node.Status)
		}
		rig.machine.set("", nil)
		after(15 * time.Second)
		if !isReady(rig.api.current()) {
			t.Error("not ready again")
		}
	})
}
