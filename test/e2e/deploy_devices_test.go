//go:build full

package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	v1 "k8s.io/api/core/v1"
	podresourcesv1 "k8s.io/kubelet/pkg/apis/podresources/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// diskResource is the extended resource of the test's device plugin.
const diskResource = "example.com/disk"

// TestDevices allocates devices to pods through a plugin in a separate process, and kills the
// plugin and the agent.
func TestDevices(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root")
	n := startNode(t)
	n.importBusybox()
	program := filepath.Join(t.TempDir(), "plugin")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", program, "../fakes/deviceplugin/plugin").CombinedOutput(); err != nil {
		t.Fatalf("build the plugin: %v\n%s", err, out)
	}
	plugin := startPlugin(n, program)
	awaitDevices(n, "3", "3")

	diskPod(n, "two", 2, "")
	two := n.running("two")
	n.eventually("the pod has its devices", func() error {
		return containsAll(n.kubectl("logs", "two"), "disk1 disk2", "/dev/disk1", "/dev/disk2")
	})
	if got, want := fmt.Sprint(two.Status.ContainerStatuses[0].AllocatedResourcesStatus), "[{example.com/disk [{disk1 Healthy <nil>} {disk2 Healthy <nil>}]}]"; got != want {
		t.Errorf("allocatedResourcesStatus is %s, want %s", got, want)
	}

	diskPod(n, "many", 2, "  nodeName: "+n.name+"\n") // more than are free; only kubelet admission checks this
	n.eventually("the pod that requests too many devices has failed", func() error {
		if p := n.pod("many"); p == nil || p.Status.Phase != v1.PodFailed || p.Status.Reason != "UnexpectedAdmissionError" {
			return fmt.Errorf("it is %+v", p)
		}
		return containsAll(n.pod("many").Status.Message, "Allocate failed due to requested number of devices unavailable for example.com/disk. Requested: 2, Available: 1, which is unexpected")
	})

	kill(t, n.report().PID)
	n.up()
	api := n.podResources()
	n.eventually("the plugin has registered with the restarted agent", func() error {
		free, err := api.GetAllocatableResources(t.Context(), &podresourcesv1.AllocatableResourcesRequest{})
		if got := len(free.GetDevices()); err == nil && got != 3 {
			return fmt.Errorf("there are %d devices", got)
		}
		return err
	})
	awaitDevices(n, "3", "3")
	if got, want := containers(n.running("two")), containers(two); got != want {
		t.Errorf("after the agent was killed the pod has the containers\n%swant\n%s", got, want)
	}
	diskPod(n, "rest", 1, "")
	n.running("rest")
	n.eventually("the other pod has the remaining device", func() error { return containsAll(n.kubectl("logs", "rest"), "disk3") })

	endPlugin(plugin)
	awaitDevices(n, "3", "0")
	startPlugin(n, program)
	awaitDevices(n, "3", "3")
}

// startPlugin starts the device plugin.
func startPlugin(n *node, program string) *exec.Cmd {
	n.t.Helper()
	cmd := exec.Command(program, "-dir", filepath.Join(n.root, "kubelet", "device-plugins"), "-resource", diskResource, "-devices", "disk1,disk2,disk3")
	testkit.StartChild(n.t, cmd)
	n.t.Cleanup(func() { endPlugin(cmd) })
	return cmd
}

// endPlugin kills the device plugin if it is running.
func endPlugin(cmd *exec.Cmd) {
	if cmd.ProcessState == nil {
		_ = cmd.Process.Kill() // the process exists until it is waited for
		_ = cmd.Wait()         // the error only reports the kill
	}
}

// awaitDevices waits until the Node has the given device capacity and allocatable count.
func awaitDevices(n *node, capacity, allocatable string) {
	n.t.Helper()
	n.eventually("the node reports its devices", func() error {
		got := n.kubectl("get", "node", n.name, "-o", `jsonpath={.status.capacity.example\.com/disk} {.status.allocatable.example\.com/disk}`)
		if want := capacity + " " + allocatable; got != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

// diskPod creates a pod that requests devices and prints their IDs.
func diskPod(n *node, name string, count int, spec string) {
	n.t.Helper()
	n.busyboxPod(name, "echo $DEVICES; head -c 1 /dev/disk? | wc -c; ls /dev/disk?; sleep 1000", fmt.Sprintf("    resources: {limits: {%s: %d}}\n", diskResource, count), spec)
}
