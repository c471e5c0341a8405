//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestEvictions exhausts a small disk, memory and PIDs. The offending pod is evicted, the node
// reports pressure and other pods are unaffected.
func TestEvictions(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "busybox")
	const mib = 1 << 20
	n := newNodeIn(t, filepath.Join(smallDisk(t, 640*mib), "root"))
	free, err := hoststats.New("/").Free()
	if err != nil {
		t.Fatal(err)
	}
	memory := int64(*free.Memory.AvailableBytes + *free.Memory.WorkingSetBytes)
	n.up()
	n.importBusybox()
	shell, err := os.ReadFile("/bin/busybox")
	if err != nil {
		t.Fatal(err)
	}
	const unused = "holdfast.local/unused:test"
	n.importImage(ociimage.Image{Refs: []string{unused}, Files: map[string]ociimage.File{"/name": {Mode: 0o644, Content: []byte(unused)}}, Cmd: []string{"/name"}})
	n.importImage(ociimage.Image{Refs: []string{"holdfast.local/once:test"}, Files: map[string]ociimage.File{
		"/bin/sh": {Mode: 0o755, Content: shell}, "/bin/busybox": {Mode: 0o755, Content: shell},
	}, Env: []string{"PATH=/bin"}})
	n.holdfast("down")
	n.upWith(fmt.Sprintf(`  evictionHard: {allocatableMemory.available: "%d", pid.available: "%d", nodefs.available: 150Mi, imagefs.available: 150Mi}
  evictionPressureTransitionPeriod: 40s
  imageGCHighThresholdPercent: 100
  podPidsLimit: 20000
`, memory-1024*mib, *free.Rlimit.MaxPID-*free.Rlimit.NumOfRunningProcesses-1500))
	n.write("good.yaml", staticShell("good", busyboxImage, "echo ok > /v/f; exec sleep 100000"))
	before := containers(n.running("good-edge-1"))

	// Only this pod refers to the image, which must be retained for it.
	n.write("grows.yaml", staticShell("grows", "holdfast.local/once:test", "busybox dd if=/dev/zero of=/v/big bs=1048576 count=430; busybox sleep 100000"))
	n.condition(v1.NodeDiskPressure, v1.ConditionTrue) // checked first: the condition is transient, the eviction is not
	grows := awaitEviction(n, "grows-edge-1", "The node was low on resource: ephemeral-storage. Threshold quantity: 150Mi, available: ")
	n.busyboxPod("late", "sleep 100000", "", "")
	n.running("late")
	n.condition(v1.NodeDiskPressure, v1.ConditionFalse)
	images := n.images()
	if err := containsAll(images, "holdfast.local/once:test", busyboxImage); err != nil || strings.Contains(images, unused) {
		t.Errorf("images, without the unused one: %v\n%s", err, images)
	}
	if pod := n.pod("grows-edge-1"); pod == nil || pod.UID != grows.UID || pod.Status.Phase != v1.PodFailed {
		t.Errorf("the evicted static pod: %+v, want it to stay Failed", pod)
	}

	// Another pod is evicted for exceeding its own limit, although the disk has free space.
	n.write("limited.yaml", strings.Replace(staticShell("limited", busyboxImage, "busybox dd if=/dev/zero of=/v/big bs=1048576 count=20; sleep 100000"),
		"emptyDir: {}", "emptyDir: {sizeLimit: 10Mi}", 1))

	// An edit starts the pod again with an empty emptyDir.
	n.write("grows.yaml", staticShell("grows", "holdfast.local/once:test", "test ! -e /v/big && busybox sleep 100000"))
	n.running("grows-edge-1")

	n.write("hog.yaml", `apiVersion: v1
kind: Pod
metadata: {name: hog}
spec:
  containers:
  - {name: main, image: holdfast.local/demo, args: [burn, memory, 1500Mi], resources: {requests: {memory: 100Mi}}}
`)
	n.condition(v1.NodeMemoryPressure, v1.ConditionTrue)
	awaitEviction(n, "hog-edge-1", "The node was low on resource: memory.", "Container main was using", "request is 100Mi, has larger consumption of memory.")
	n.eventually("the pod over its limit is evicted", func() error {
		if pod := n.pod("limited-edge-1"); pod == nil || pod.Status.Message != `Usage of EmptyDir volume "v" exceeds the limit "10Mi". ` {
			return fmt.Errorf("it is %+v", pod)
		}
		return nil
	})

	n.write("forks.yaml", staticShell("forks", busyboxImage, "i=0; while test $i -lt 3000; do sleep 100000 & i=$((i+1)); done; wait"))
	n.condition(v1.NodePIDPressure, v1.ConditionTrue)
	awaitEviction(n, "forks-edge-1", "The node was low on resource: pids.")

	for _, name := range []string{"good-edge-1", "grows-edge-1", "late"} {
		n.running(name)
	}
	if after := containers(n.pod("good-edge-1")); after != before {
		t.Errorf("the idle pod:\n%swas\n%s", after, before)
	}
	if err := containsAll(n.kubectl("get", "--raw", "/api/v1/nodes/edge-1/proxy/metrics"),
		`kubelet_evictions{eviction_signal="allocatableMemory.available"} 1`, `kubelet_evictions{eviction_signal="pid.available"} 1`); err != nil {
		t.Error(err)
	}
}

// staticShell is a pod that runs a script, with an emptyDir at /v.
func staticShell(name, image, script string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: %s
    command: [sh, -c, %s]
    volumeMounts: [{name: v, mountPath: /v}]
  volumes: [{name: v, emptyDir: {}}]
`, name, image, strconv.Quote(script))
}

// awaitEviction waits until a pod is evicted with a message that contains all of texts, and returns it.
func awaitEviction(n *node, name string, texts ...string) (pod *v1.Pod) {
	n.t.Helper()
	n.eventually(name+" is evicted", func() error {
		if pod = n.pod(name); pod == nil {
			return errors.New("no such pod")
		}
		if s := &pod.Status; s.Phase != v1.PodFailed || s.Reason != "Evicted" {
			return fmt.Errorf("phase %s, reason %q", s.Phase, s.Reason)
		}
		return containsAll(pod.Status.Message, texts...)
	})
	if _, c := podutil.GetPodCondition(&pod.Status, v1.DisruptionTarget); c == nil || c.Reason != v1.PodReasonTerminationByKubelet {
		n.t.Errorf("condition DisruptionTarget of %s: %+v", name, c)
	}
	return pod
}
