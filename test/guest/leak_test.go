//go:build guest

package guest_test

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/guest"
	"github.com/holdfast-dev/holdfast/test/guest/wire"
)

// On cgroup v2, a pod that allocates memory as fast as it can is evicted before the kernel kills any process.
func TestFastLeak(t *testing.T) {
	n := newNode(t, wire.Disk{MiB: 4096, FS: "ext4"})
	run(t, n.m, guest.Command{
		Argv: []string{"sh", "-ec", "cat >/tmp/node.yaml; holdfast up --detach --node-name edge-1 --config /tmp/node.yaml"},
		Stdin: `apiVersion: holdfast.dev/v1alpha1
kind: NodeConfiguration
kubelet: {kernelMemcgNotification: true, evictionHard: {memory.available: 750Mi}}
`,
		Timeout: waitTimeout,
	})
	n.write("leaver.yaml", leaver)
	before := n.running("leaver-edge-1", "").Status.ContainerStatuses[0].ContainerID

	n.write("leak.yaml", strings.NewReplacer("leaver", "leak", "sleep, forever", "burn, memory, 4Gi").Replace(leaver))
	n.eventually("the leak is evicted", []string{"holdfast", "kubectl", "get", "pod", "leak-edge-1", "-o", "jsonpath={.status.reason}"}, func(reason string) bool {
		return reason == "Evicted"
	})
	if got := sh(t, n.m, "grep oom_kill /proc/vmstat"); got != "oom_kill 0\n" {
		t.Errorf("the kernel has killed a process: %s", got)
	}
	if after := n.running("leaver-edge-1", "").Status.ContainerStatuses[0].ContainerID; after != before {
		t.Error("the other pod was restarted")
	}
}
