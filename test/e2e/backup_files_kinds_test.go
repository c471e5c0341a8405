//go:build full

package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/test/fakes/dradriver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// scheduledKinds has the objects of scheduling and dynamic resource allocation that users create.
const scheduledKinds = `apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: training}
value: 1000
globalDefault: true
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: unused}
spec:
  devices:
    requests: [{name: gpu, exactly: {deviceClassName: %[1]s}}]
---
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata: {name: worn}
spec:
  deviceSelector: {device: gpu-9}
  taint: {key: example.com/worn, effect: NoSchedule}
---
` + claimManifests

// TestBackupOfDevicesAndPriorities restores a removed node whose pod has a priority and a device.
// No manifest describes these objects, so only the backup can bring them back.
func TestBackupOfDevicesAndPriorities(t *testing.T) {
	t.Parallel()
	const driverName = "backup.holdfast.test"
	w := newIsolatedHost(t)
	n := w.startNode(t)
	config, err := clientcmd.BuildConfigFromFlags("", n.openInstance().Kubeconfig())
	if err != nil {
		t.Fatal(err)
	}
	config.Dial = testenv.DialIn(string(w.host))
	client := kubernetes.NewForConfigOrDie(config)
	driverConfig := dradriver.Config{Name: driverName, Node: n.name, Client: client, KubeletDir: filepath.Join(n.root, "kubelet")}
	driver := dradriver.Start(t, driverConfig)
	driver.Publish("gpu-0")
	if _, err := client.ResourceV1().DeviceClasses().Create(t.Context(), driver.Class(), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	n.kubectlIn(fmt.Sprintf(scheduledKinds, driverName), "create", "-f", "-")
	awaitDevice := func() {
		t.Helper()
		n.eventually("the pod has the device", func() error {
			out, err := n.tryKubectl("", "exec", "deployment/trainer", "--", "/demo", "env")
			return errors.Join(err, containsAll(out, "DRA_DEVICE_gpu_0="))
		})
	}
	objects := func() string {
		return n.kubectl("get", "priorityclasses,deviceclasses,devicetaintrules,resourceclaimtemplates,resourceclaims,resourceslices", "-o",
			`jsonpath={range .items[*]}{.kind} {.metadata.uid} {.value} {.spec} {.status.allocation} {.status.reservedFor}{"\n"}{end}`)
	}
	awaitDevice()
	before := objects()
	if err := containsAll(before, "PriorityClass ", "DeviceClass ", "DeviceTaintRule ", "ResourceClaimTemplate ", "ResourceClaim ", "ResourceSlice "); err != nil {
		t.Fatal(err)
	}

	file := filepath.Join(t.TempDir(), "node.tar.gz")
	n.holdfast("backup", file)
	n.holdfast("uninstall", "--yes")
	driver.Stop()
	driver.RemoveSpecs()
	n.holdfast("restore", file)
	dradriver.Start(t, driverConfig)
	n.up()
	if diff := cmp.Diff(before, objects()); diff != "" {
		t.Errorf("objects (-before +after):\n%s", diff)
	}
	awaitDevice()
	n.kubectlIn(demoPod("new", "pause", ""), "create", "-f", "-")
	if got := n.kubectl("get", "pod", "new", "-o", "jsonpath={.spec.priority}"); got != "1000" {
		t.Errorf("a new pod has the priority %s, want that of the restored default class", got)
	}

	n.holdfast("down")
	writeFile(t, filepath.Join(driverConfig.KubeletDir, "dra_manager_state"), "garbage")
	n.up()
	awaitDevice()
	out, _ := n.try("status") // the exit code depends on whether the other pod has started
	if err := containsAll(out, "the DRA checkpoint was damaged", "dra_manager_state.aside"); err != nil {
		t.Error(err)
	}
}
