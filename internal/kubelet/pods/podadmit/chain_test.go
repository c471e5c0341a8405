package podadmit

import (
	"errors"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// stubAllocator returns a fixed result. Every pod holds one example.com/gpu.
type stubAllocator struct {
	pending bool
	err     error
	calls   int
}

func (s *stubAllocator) Admit(*v1.Pod, []*v1.Pod) (bool, error) {
	s.calls++
	return !s.pending, s.err
}

func (*stubAllocator) AdjustAllocatable(_ types.UID, allocatable v1.ResourceList) v1.ResourceList {
	adjusted := allocatable.DeepCopy()
	adjusted["example.com/gpu"] = resource.MustParse("1")
	return adjusted
}

func TestChain(t *testing.T) {
	gpu := v1.ResourceList{"example.com/gpu": resource.MustParse("1")}
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1"},
		Spec: v1.PodSpec{Containers: []v1.Container{
			{Name: "app", Image: "app", Resources: v1.ResourceRequirements{Requests: gpu, Limits: gpu}},
		}},
	}
	for name, test := range map[string]struct {
		shutdown   error
		allocator  stubAllocator
		pressure   []v1.NodeConditionType
		wantReason string
		wantWait   bool
		wantCalls  int
	}{
		"admitted with a device that the Node does not list": {wantCalls: 1},
		"a shutdown allocates no devices":                    {shutdown: errors.New("down"), wantReason: reason.NodeShutdown},
		"pending allocation precedes pressure": {
			allocator: stubAllocator{pending: true}, pressure: []v1.NodeConditionType{v1.NodeDiskPressure},
			wantWait: true, wantCalls: 1,
		},
		"failed allocation": {allocator: stubAllocator{err: errors.New("none left")}, wantReason: reason.UnexpectedAdmissionError, wantCalls: 1},
		"pressure":          {pressure: []v1.NodeConditionType{v1.NodeDiskPressure}, wantReason: reason.Evicted, wantCalls: 1},
	} {
		t.Run(name, func(t *testing.T) {
			node := &v1.Node{Status: v1.NodeStatus{Allocatable: v1.ResourceList{v1.ResourcePods: resource.MustParse("10")}}}
			var chain Chain
			chain.Append(
				ShutdownHandler(func() error { return test.shutdown }),
				DeviceHandler(&test.allocator),
				NodeHandler(NodeSource{
					Node:     func() *v1.Node { return node },
					Devices:  &test.allocator,
					Pressure: func() []v1.NodeConditionType { return test.pressure },
					AppArmor: func() bool { return false },
				}),
			)
			if got := chain.Admit(pod, nil); got.Reason != test.wantReason || got.Wait != test.wantWait {
				t.Errorf("got %+v, want reason %q, wait %t", got, test.wantReason, test.wantWait)
			}
			if test.allocator.calls != test.wantCalls {
				t.Errorf("got %d allocations, want %d", test.allocator.calls, test.wantCalls)
			}
			if len(node.Status.Allocatable) != 1 {
				t.Errorf("the Node was modified: %v", node.Status.Allocatable)
			}
		})
	}
}
