//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// inPrivateVar runs the calling test again in a mount namespace with an empty /var/log and /var/lib, and
// reports whether this is that second run. The test must not be parallel, because the namespace would
// keep the mounts of others busy.
func inPrivateVar(t *testing.T) bool {
	t.Helper()
	testenv.Need(t, "root", "unshare")
	const variable = "HOLDFAST_TEST_PRIVATE_VAR"
	if os.Getenv(variable) != "" {
		return true
	}
	const script = `mount -t tmpfs -o mode=755 log /var/log && mount -t tmpfs -o mode=755 lib /var/lib && mount --make-rshared / && exec "$@"`
	cmd := exec.CommandContext(t.Context(), "unshare", "--mount", "sh", "-c", script, "sh", os.Args[0], "-test.run", "^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"=1")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return false
}

// pluginsPod has the mounts that the manifests of CSI drivers and device plugins usually have.
const pluginsPod = `apiVersion: v1
kind: Pod
metadata: {name: plugins}
spec:
  containers:
  - name: csi
    image: holdfast.local/csiplugin:test
    args: [-name, pods.example.com, -dir, /var/lib/kubelet/plugins/example, -registry, /registration]
    securityContext: {privileged: true}
    volumeMounts:
    - {name: plugins, mountPath: /var/lib/kubelet/plugins, mountPropagation: Bidirectional}
    - {name: pods, mountPath: /var/lib/kubelet/pods, mountPropagation: Bidirectional}
    - {name: own, mountPath: /var/lib/kubelet/plugins/example}
    - {name: registry, mountPath: /registration}
  - name: devices
    image: holdfast.local/deviceplugin:test
    args: [-dir, /var/lib/kubelet/device-plugins, -resource, example.com/disk, -devices, "disk1,disk2"]
    volumeMounts: [{name: devices, mountPath: /var/lib/kubelet/device-plugins}]
  volumes:
  - {name: own, hostPath: {path: /var/lib/kubelet/plugins/example, type: DirectoryOrCreate}}
  - {name: plugins, hostPath: {path: /var/lib/kubelet/plugins, type: Directory}}
  - {name: pods, hostPath: {path: /var/lib/kubelet/pods, type: Directory}}
  - {name: registry, hostPath: {path: /var/lib/kubelet/plugins_registry/, type: Directory}}
  - {name: devices, hostPath: {path: /var/lib/kubelet/device-plugins}}
`

// TestStandardPaths runs plugins and a reader of logs with unedited paths, beside a second node.
func TestStandardPaths(t *testing.T) {
	testenv.Need(t, "go", "busybox")
	if !inPrivateVar(t) {
		return
	}
	host := newIsolatedHost(t)
	n, other := host.startNode(t), host.startNode(t)
	reader := func(n *node) {
		n.importBusybox()
		n.busyboxPod("reader", "echo hello from $HOSTNAME; sleep 1000",
			"    volumeMounts: [{name: logs, mountPath: /var/log, readOnly: true}]\n", "  volumes: [{name: logs, hostPath: {path: /var/log}}]\n")
		n.running("reader")
	}
	if left := glob(t, "/var/log/*", "/var/lib/kubelet"); len(left) > 0 {
		t.Errorf("before any pod needs them: %v", left)
	}
	reader(n)
	reader(other)
	for _, pattern := range []string{"containers/reader_default_*.log", "pods/default_reader_*/*/0.log"} {
		n.eventually("the pod reads its own log", func() error {
			out, err := n.tryKubectl("", "exec", "reader", "--", "sh", "-c", "cat /var/log/"+pattern)
			return errors.Join(err, containsAll(out, "hello from reader"))
		})
	}
	other.waitForStatus("/var/log does not lead to this node's files", other.root+"/logs/pods")
	kill(t, other.report().PID)
	other.up()
	other.waitForStatus("/var/log does not lead to this node's files")
	other.holdfast("uninstall", "--yes")

	n.importCSIPlugin()
	program := filepath.Join(t.TempDir(), "plugin")
	if out, err := runEnv(t, []string{"CGO_ENABLED=0"}, "", "go", "build", "-o", program, "../fakes/deviceplugin/plugin"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	n.importImage(ociimage.Image{Refs: []string{"holdfast.local/deviceplugin:test"}, Files: programFiles(t, map[string]string{"/plugin": program}), Entrypoint: []string{"/plugin"}})
	n.kubectlIn(pluginsPod, "apply", "-f", "-")
	awaitDevices(n, "2", "2")
	n.kubectlIn(fmt.Sprintf(csiObjects, "pods.example.com", "disk", false), "apply", "-f", "-")
	n.busyboxPod("user", "echo -n hello > /disk/file; sleep 1000", "    volumeMounts: [{name: d, mountPath: /disk}]\n", "  volumes: [{name: d, persistentVolumeClaim: {claimName: disk}}]\n")
	n.eventually("what the pod wrote is in the driver's volume", func() error {
		got, err := os.ReadFile("/var/lib/kubelet/plugins/example/volumes/handle-disk/file")
		return errors.Join(err, containsAll(string(got), "hello"))
	})
	n.kubectl("exec", "user", "--", "touch", "/disk/kept")
	n.holdfast("down")
	n.wantNoMounts()
	n.up()
	n.eventually("the driver has mounted the volume again", func() error {
		_, err := n.tryKubectl("", "exec", "user", "--", "ls", "/disk/kept")
		return err
	})
	n.kubectl("delete", "pod", "user", "--timeout=3m")

	n.holdfast("uninstall", "--yes")
	if left := glob(t, "/var/log/*", "/var/lib/kubelet"); len(left) > 0 {
		t.Errorf("after uninstall: %v", left)
	}
}
