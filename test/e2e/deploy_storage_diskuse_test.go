//go:build full

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestDiskOutlivesItsPodObject checks that a raw disk is not wiped while a container has it, although
// the API has no Pod for that container.
func TestDiskOutlivesItsPodObject(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop")
	device, discovery, config := testenv.LoopDevice(t, 8<<20), t.TempDir(), filepath.Join(t.TempDir(), "node.yaml")
	disktest.Link(t, device, filepath.Join(discovery, "disk"))
	text := "{apiVersion: holdfast.dev/v1alpha1, kind: NodeConfiguration, disks: {storageClassMap: {raw: {hostDir: %s, volumeMode: Block}}}}"
	if err := os.WriteFile(config, fmt.Appendf(nil, text, discovery), 0o600); err != nil {
		t.Fatal(err)
	}
	n := newNode(t)
	n.flags = []string{"--config", config}
	n.up()
	const claim = `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
  spec: {accessModes: [ReadWriteOnce], storageClassName: raw, volumeMode: Block, resources: {requests: {storage: 1Mi}}}}`
	const useClaim = "    volumeDevices: [{name: v, devicePath: /dev/disk}]\n  volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]\n"
	writeAndDeleteClaim := func(pod string) {
		n.running(pod)
		n.kubectl("exec", pod, "--", "/demo", "write", "/dev/disk", "in use")
		n.kubectl("delete", "pvc", "data", "--wait=false")
	}
	wantData := func() {
		t.Helper()
		if !strings.HasPrefix(startOf(t, device), "in use") {
			t.Fatal("the disk was wiped under a container")
		}
	}

	t.Log("the mirror of a static pod is deleted")
	n.disk(device, lifecycle.StateOffered)
	n.kubectlIn(claim, "apply", "-f", "-")
	n.write("static.yaml", demoPod("static", "serve", useClaim))
	writeAndDeleteClaim("static-edge-1")
	for range 5 {
		n.kubectl("delete", "pod", "static-edge-1")
		n.running("static-edge-1")
	}
	n.kubectl("get", "pvc", "data")
	wantData()
	n.remove("static.yaml")
	n.disk(device, lifecycle.StateOffered)

	t.Log("a pod is deleted by force")
	n.kubectlIn(claim, "apply", "-f", "-")
	slow := demoPod("forced", "serve", "    lifecycle: {preStop: {sleep: {seconds: 10}}}\n"+useClaim)
	n.kubectlIn(strings.Replace(slow, "terminationGracePeriodSeconds: 2", "terminationGracePeriodSeconds: 12", 1), "apply", "-f", "-")
	writeAndDeleteClaim("forced")
	n.kubectl("delete", "pod", "forced", "--force", "--grace-period=0")
	n.eventually("the wipe waits for the pod", func() error {
		return containsAll(n.kubectl("get", "events", "--field-selector=reason=VolumeInUse"), "raw block volume of the pod")
	})
	if n.disk(device, lifecycle.StateOffered); !isZero(t, device) {
		t.Error("the disk is offered with data")
	}
}
