package dra

import (
	"fmt"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/dynamic-resource-allocation/kubeletplugin"

	"github.com/holdfast-dev/holdfast/test/faults/rpcfault"
)

// TestFailedCalls fails each call in each way. Whatever follows, a pod starts only with a prepared
// claim, and no claim is prepared in the end.
func TestFailedCalls(t *testing.T) {
	first, second := newPod("first", "gpu"), newPod("second", "gpu")
	for _, call := range []string{"NodePrepareResources", "NodeUnprepareResources"} {
		for _, mode := range rpcfault.Modes() {
			for sequel, next := range map[string]*v1.Pod{"deletion": nil, "same pod": first, "new pod": second} {
				for _, restart := range []bool{false, true} {
					t.Run(fmt.Sprintf("%s/%s/%s/restart=%v", call, mode, sequel, restart), func(t *testing.T) {
						var faults rpcfault.Injector
						n := startNode(t)
						d := n.driver(gpus, kubeletplugin.GRPCInterceptor(faults.Intercept))
						n.claim("gpu", []string{gpus}, first, second)

						faults.Fail(call, mode)
						if n.Prepare(t.Context(), first) == nil && n.Unprepare(t.Context(), first.UID) == nil {
							t.Fatal("the failure was not reported")
						}
						if restart {
							n.restart()
							n.awaitConnected(gpus, 1)
						}
						if next != nil {
							n.must(n.Prepare(t.Context(), next))
							if next != first {
								n.must(n.Unprepare(t.Context(), first.UID))
							}
							faults.Settle()
							n.wantPrepared(d, "gpu")
							n.wantDevices(next, gpus+"/device=gpu-uid-dev-0")
						}

						n.must(n.Unprepare(t.Context(), first.UID))
						n.must(n.Unprepare(t.Context(), second.UID))
						faults.Settle()
						n.wantPrepared(d)
					})
				}
			}
		}
	}
}
