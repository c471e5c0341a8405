//go:build full

package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/test/fakes/dradriver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// claimManifests has a Deployment whose pod claims one device of the class %[1]s.
const claimManifests = `apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: gpu}
spec:
  spec:
    devices:
      requests: [{name: gpu, exactly: {deviceClassName: %[1]s}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: trainer}
spec:
  selector: {matchLabels: {app: trainer}}
  template:
    metadata: {labels: {app: trainer}}
    spec:
      resourceClaims: [{name: gpu, resourceClaimTemplateName: gpu}]
      containers:
      - {name: main, image: holdfast.local/demo:latest, args: [pause], resources: {claims: [{name: gpu}]}}
`

// TestResourceClaims passes a driver's only device from a pod with a claim to a pod with an
// extended resource, with a crash of the agent in between.
func TestResourceClaims(t *testing.T) {
	t.Parallel()
	const driverName = "standalone.holdfast.test"
	w := newIsolatedHost(t)
	n := w.startNode(t)
	config, err := clientcmd.BuildConfigFromFlags("", n.openInstance().Kubeconfig())
	if err != nil {
		t.Fatal(err)
	}
	config.Dial = testenv.DialIn(string(w.host))
	client := kubernetes.NewForConfigOrDie(config)
	driver := dradriver.Start(t, dradriver.Config{Name: driverName, Node: n.name, Client: client, KubeletDir: filepath.Join(n.root, "kubelet")})
	if _, err := client.ResourceV1().DeviceClasses().Create(t.Context(), driver.Class(), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	statusSays := func(message string) {
		t.Helper()
		n.eventually("the status says why a pod is pending", func() error {
			out, _ := n.try("status") // exits with 1 once the wait counts as an error
			return containsAll(out, message)
		})
	}
	hasDevice := func(target string) {
		t.Helper()
		n.eventually(target+" has the device", func() error {
			out, err := n.tryKubectl("", "exec", target, "--", "/demo", "env")
			return errors.Join(err, containsAll(out, "DRA_DEVICE_gpu_0="))
		})
	}

	n.write("trainer.yaml", fmt.Sprintf(claimManifests, driverName))
	statusSays("no driver has published devices")
	driver.Publish("gpu-0")
	hasDevice("deployment/trainer")
	name := n.kubectl("get", "pods", "-l", "app=trainer", "-o", "jsonpath={.items[0].metadata.name}")
	before := containers(n.running(name))

	kill(t, n.report().PID)
	n.up()
	n.kubectlIn(demoPod("extended", "pause", "    resources: {limits: {deviceclass.resource.kubernetes.io/"+driverName+": 1}}\n"), "apply", "-f", "-")
	statusSays("too few matching devices are free")
	if after := containers(n.running(name)); after != before {
		t.Errorf("after the agent was killed the pod has the containers\n%swant\n%s", after, before)
	}

	n.remove("trainer.yaml")
	hasDevice("extended")
	n.kubectl("delete", "pod", "extended")
	n.eventually("the claims are released and deleted", func() error {
		claims, err := client.ResourceV1().ResourceClaims("default").List(t.Context(), metav1.ListOptions{})
		if prepared := driver.Prepared(); err == nil && len(claims.Items)+len(prepared) > 0 {
			return fmt.Errorf("%d claims exist, and %v are prepared", len(claims.Items), prepared)
		}
		return err
	})
}
