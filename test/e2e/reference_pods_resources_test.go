//go:build full

package e2e

import (
	"context"
	"testing"
	"time"

	podresourcesv1 "k8s.io/kubelet/pkg/apis/podresources/v1"
)

// testPodResources lists the node's pods through the PodResources API, as a monitoring agent does.
func testPodResources(t *testing.T, n *node) {
	n.busyboxPod("listed", "sleep 1000", "", "")
	n.running("listed")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	list, err := n.podResources().List(ctx, &podresourcesv1.ListPodResourcesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range list.GetPodResources() {
		if p.GetName() == "listed" && len(p.GetContainers()) == 1 {
			return
		}
	}
	t.Errorf("the pod is not listed with its container: %v", list)
}
