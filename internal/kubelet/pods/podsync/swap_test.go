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
