package podsync

import (
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

func TestSwapLimitFollowsTheRequest(t *testing.T) {
	w := newWorld(t, func(c *Config) {
		node := c.Node()
		node.LimitedSwap, node.MemoryCapacity, node.SwapCapacity = true, 1024*mib, 512*mib
		c.Node = func() *criconfig.Node { return node }
	})
	var updates []string
	w.fake.Inject(crifake.Fault{Op: "UpdateContainerResources", Match: func(req any) bool {
		updates = append(updates, req.(*runtimeapi.UpdateContainerResourcesRequest).GetLinux().GetUnified()[criconfig.SwapMax])
		return false
	}})
	for _, request := range []string{"2Mi", "2Mi", "4Mi", "4Mi"} {
		w.pod = w.pod.DeepCopy()
		w.main().Resources.Requests = v1.ResourceList{v1.ResourceMemory: resource.MustParse(request)}
		w.mustSync()
	}
	if want := []string{"2097152"}; !slices.Equal(updates, want) {
		t.Errorf("updates: got %v, want %v", updates, want)
	}
}

// The container has 8 MiB in swap, and its new request allows it 2 MiB.
func TestLowerSwapLimitWaitsForUsage(t *testing.T) {
	for memory, wantUpdates := range map[uint64]int{57 * mib: 1, 58 * mib: 0} {
		w := newWorld(t, func(c *Config) {
			node := c.Node()
			node.LimitedSwap, node.MemoryCapacity, node.SwapCapacity = true, 1024*mib, 512*mib
			c.Node = func() *criconfig.Node { return node }
		})
		w.fake.SetProgram("main", crifake.Program{Memory: memory})
		w.swap = 8 * mib
		for _, request := range []string{"32Mi", "4Mi"} {
			w.size("64Mi")
			w.main().Resources.Requests = v1.ResourceList{v1.ResourceMemory: resource.MustParse(request)}
			w.mustSync()
		}
		if got := len(w.fake.Calls("UpdateContainerResources")); got != wantUpdates {
			t.Errorf("with %d of 64 MiB in memory: got %d updates, want %d", memory/mib, got, wantUpdates)
		}
	}
}
