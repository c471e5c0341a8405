//go:build full

package e2e

import (
	"encoding/json"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestReservations(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.flags = configFlags(t, "kubelet: {maxPods: 300}")
	if out, err := n.tryUp(); err == nil || !strings.Contains(out, "has addresses for 253 pods") {
		t.Fatalf("more pods than addresses: got %v\n%s", err, out)
	}
	n.flags = configFlags(t, "kubelet: {maxPods: 1, kubeReserved: {cpu: 100m, memory: 200Mi}, systemReserved: {memory: 300Mi}}")
	n.up()
	var node v1.Node
	if err := json.Unmarshal([]byte(n.kubectl("get", "node", n.name, "-o", "json")), &node); err != nil {
		t.Fatal(err)
	}
	capacity, allocatable := node.Status.Capacity, node.Status.Allocatable
	const reserved, evictionThreshold = 500 << 20, 100 << 20
	if got := capacity.Memory().Value() - allocatable.Memory().Value(); got != reserved+evictionThreshold {
		t.Errorf("%d bytes are withheld, want %d", got, reserved+evictionThreshold)
	}
	if got := capacity.Cpu().MilliValue() - allocatable.Cpu().MilliValue(); got != 100 {
		t.Errorf("%dm of CPU are withheld, want 100m", got)
	}

	n.kubectlIn(backendPod("first", "web", ""), "apply", "-f", "-")
	n.running("first")
	parent := n.openInstance().CgroupParent()
	limits := glob(t, filepath.Join("/sys/fs/cgroup", parent, "*", "memory.max"), filepath.Join("/sys/fs/cgroup/memory", parent, "*", "memory.limit_in_bytes"),
		filepath.Join("/sys/fs/cgroup", parent, "memory.max"), filepath.Join("/sys/fs/cgroup/memory", parent, "memory.limit_in_bytes"))
	var found []string
	for _, path := range limits {
		found = append(found, read(t, path))
	}
	if err := containsAll(strings.Join(found, " "), strconv.FormatInt(capacity.Memory().Value()-reserved, 10)); err != nil {
		t.Errorf("the memory limit of all pods: %v", err)
	}
	n.kubectlIn(backendPod("second", "web", ""), "apply", "-f", "-")
	n.eventually("the second pod does not fit", func() error {
		return containsAll(strings.ToLower(n.kubectl("get", "pod", "second", "-o", "jsonpath={.status}")), "too many pods")
	})
}
