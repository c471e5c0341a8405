//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// csiDriverPod deploys a node plugin the way real ones are deployed: %[1]s is the pod's name, %[2]s
// the host path of the driver's data and %[3]s that of the kubelet directory.
const csiDriverPod = `apiVersion: v1
kind: Pod
metadata: {name: %[1]s}
spec:
  terminationGracePeriodSeconds: 60
  containers:
  - name: main
    image: holdfast.local/csiplugin:test
    imagePullPolicy: Never
    args: [-name, pods.example.com, -dir, %[2]q, -registry, %[3]s/plugins_registry]
    securityContext: {privileged: true}
    volumeMounts:
    - {name: data, mountPath: %[2]q}
    - {name: kubelet, mountPath: %[3]q, mountPropagation: Bidirectional}
  volumes:
  - {name: data, hostPath: {path: %[2]q}}
  - {name: kubelet, hostPath: {path: %[3]q}}
`

// TestCSIInPod runs a driver in a pod, mounts its volumes in other pods, and replaces the driver
// while they are in use.
func TestCSIInPod(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "go")
	root := sharedDir(t)
	n := newNodeIn(t, root)
	n.up()
	n.importBusybox()
	n.importCSIPlugin()
	data, kubeletDir := t.TempDir(), filepath.Join(root, "kubelet")
	driver := func(pod string) {
		n.kubectlIn(fmt.Sprintf(csiDriverPod, pod, data, kubeletDir), "apply", "-f", "-")
		n.running(pod)
	}
	driver("driver")
	n.kubectlIn(fmt.Sprintf(csiObjects, "pods.example.com", "disk", false), "apply", "-f", "-")
	n.busyboxPod("user", "echo -n hello > /disk/file; sleep 1000", "    volumeMounts: [{name: d, mountPath: /disk}]\n", "  volumes: [{name: d, persistentVolumeClaim: {claimName: disk}}]\n")
	user := n.running("user")
	n.eventually("what the pod wrote is in the driver's volume", func() error {
		got, err := os.ReadFile(filepath.Join(data, "volumes/handle-disk/file"))
		return errors.Join(err, containsAll(string(got), "hello"))
	})

	// Mounted volumes survive the replacement of the driver.
	n.kubectl("delete", "pod", "driver", "--timeout=3m")
	if got, err := n.cat("user", "/disk/file"); err != nil || got != "hello " {
		t.Errorf("without its driver the pod reads %q, %v", got, err)
	}
	n.kubectl("delete", "pod", "user", "--wait=false")
	n.eventually("the pod waits for the driver to unpublish its volume", func() error {
		out, _ := n.try("status") // fails while the node has a problem
		return containsAll(out, "CSI driver pods.example.com is not registered on this node: start its node plugin")
	})
	driver("driver-2")
	n.eventually("the pod is cleaned up", func() error {
		if _, err := os.Lstat(filepath.Join(kubeletDir, "pods", string(user.UID))); !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("the pod directory: %w", err)
		}
		out, err := os.ReadFile("/proc/self/mountinfo")
		for line := range strings.Lines(string(out)) {
			if strings.Contains(line, root+"/") && strings.Contains(line, "handle-disk") { // other nodes have a pod with the same name
				return errors.New("its volume is mounted")
			}
		}
		return err
	})
	if out := n.kubectl("logs", "driver-2"); out != "" {
		t.Errorf("the driver reports %s", out)
	}
	n.kubectl("delete", "pod", "driver-2", "--timeout=3m")
}
