//go:build full

package joined_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	v1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/dynamic-resource-allocation/kubeletplugin"
	podresourcesv1 "k8s.io/kubelet/pkg/apis/podresources/v1"

	"github.com/holdfast-dev/holdfast/test/fakes/dradriver"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

const extendedGPU = "example.com/gpu"

// draNode is a node with a DRA driver that has one device, gpu-0. A pod therefore starts only if
// the previous one's claim was released.
type draNode struct {
	*joined.Node
	t      *testing.T
	driver *dradriver.Driver
}

// TestDRA runs pods with ResourceClaims that the real scheduler allocates.
func TestDRA(t *testing.T) {
	t.Parallel()
	node := joined.Start(t, joined.Config{})
	driver := dradriver.Start(t, dradriver.Config{
		Name: "t" + rand.String(5) + ".test", Node: node.Name, Client: node.Admin, KubeletDir: node.Instance.Path("kubelet"),
	})
	in := func(t *testing.T) draNode { return draNode{node.In(t), t, driver} }
	in(t).publish()

	for _, step := range []struct {
		name string
		run  func(draNode)
	}{
		{"a container gets its device, whose health and owner are reported", draNode.reports},
		{"an extended resource", draNode.extended},
		{"the agent dies during each call", draNode.crashes},
		{"a pod is removed while the agent is down", draNode.orphan},
		{"a reboot", draNode.reboots},
		{"the driver is removed", draNode.uninstalls},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(in(t)) }) {
			return
		}
	}
	checkPermissions(t, slices.Concat(node.Requests("resourceclaims"), node.Requests("resourceslices")))
}

func (n draNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// publish creates the device, its class and the template "gpu".
func (n draNode) publish() {
	n.driver.Publish("gpu-0")
	class := n.driver.Class()
	class.Spec.ExtendedResourceName = new(extendedGPU)
	_, err := n.Admin.ResourceV1().DeviceClasses().Create(n.t.Context(), class, metav1.CreateOptions{})
	n.must(err)
	template := &resourcev1.ResourceClaimTemplate{ObjectMeta: metav1.ObjectMeta{Name: "gpu"}}
	template.Spec.Spec.Devices.Requests = []resourcev1.DeviceRequest{{Name: "one", Exactly: &resourcev1.ExactDeviceRequest{DeviceClassName: class.Name}}}
	_, err = n.Admin.ResourceV1().ResourceClaimTemplates(metav1.NamespaceDefault).Create(n.t.Context(), template, metav1.CreateOptions{})
	n.must(err)
}

// claimingPod returns a pod whose containers have a claim from the template "gpu".
func claimingPod(name string, args ...string) *v1.Pod {
	pod := joined.Pod(name, args...)
	pod.Spec.ResourceClaims = []v1.PodResourceClaim{{Name: "gpu", ResourceClaimTemplateName: new("gpu")}}
	pod.Spec.Containers[0].Resources.Claims = []v1.ResourceClaim{{Name: "gpu"}}
	return pod
}

// printDevice runs a pod to its end, and checks that its environment showed the device.
func (n draNode) printDevice(pod *v1.Pod) {
	n.t.Helper()
	pod.Spec.Containers[0].Args, pod.Spec.RestartPolicy = []string{"env"}, v1.RestartPolicyNever
	n.Create(pod)
	n.AwaitPod(pod.Name, "has succeeded", func(pod *v1.Pod) error {
		if pod.Status.Phase != v1.PodSucceeded {
			return fmt.Errorf("status %+v", pod.Status)
		}
		return nil
	})
	if prepared := n.driver.Prepared(); len(prepared) > 0 {
		n.t.Errorf("the pod has succeeded, but %q are still prepared", prepared)
	}
	log, err := n.Admin.CoreV1().Pods(pod.Namespace).GetLogs(pod.Name, &v1.PodLogOptions{}).DoRaw(n.t.Context())
	if err != nil || !strings.Contains(string(log), "DRA_DEVICE_gpu_0="+pod.Name) {
		n.t.Errorf("the environment lacks the device: %s, %v", log, err)
	}
}

// remove deletes a pod, and checks that its claim was unprepared first.
func (n draNode) remove(pod *v1.Pod) {
	n.t.Helper()
	n.Delete(pod.Name)
	n.AwaitGone(pod.Name, pod.UID)
	if prepared := n.driver.Prepared(); len(prepared) > 0 {
		n.t.Errorf("the pod is gone, but %q are still prepared", prepared)
	}
}

func (n draNode) reports() {
	n.printDevice(claimingPod("job"))

	pod := n.Run(claimingPod("server"))
	n.driver.SetHealth("gpu-0", kubeletplugin.HealthStatusUnhealthy, "too hot")
	n.AwaitPod(pod.Name, "shows the unhealthy device", func(pod *v1.Pod) error {
		got := pod.Status.ContainerStatuses[0].AllocatedResourcesStatus
		if len(got) != 1 || got[0].Name != "claim:gpu" || got[0].Resources[0].Health != v1.ResourceHealthStatusUnhealthy {
			return fmt.Errorf("resources %v", got)
		}
		return nil
	})

	conn, err := grpc.NewClient("unix://"+n.Instance.Path("kubelet", "pod-resources", "kubelet.sock"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	n.must(err)
	response, err := podresourcesv1.NewPodResourcesListerClient(conn).Get(n.t.Context(), &podresourcesv1.GetPodResourcesRequest{PodNamespace: pod.Namespace, PodName: pod.Name})
	n.must(errors.Join(err, conn.Close()))
	claims := response.GetPodResources().GetContainers()[0].GetDynamicResources()
	if len(claims) != 1 || claims[0].GetClaimResources()[0].GetDeviceName() != "gpu-0" {
		n.t.Errorf("pod resources: got %v, want gpu-0", claims)
	}
	n.remove(pod)
}

func (n draNode) extended() {
	pod := joined.Pod("extended")
	pod.Spec.Containers[0].Resources.Limits = v1.ResourceList{extendedGPU: resource.MustParse("1")}
	n.printDevice(pod)
}

// killDuring kills the agent after the driver has done the work of op and before it responds. start
// causes the call.
func (n draNode) killDuring(op dradriver.Operation, start func()) {
	n.t.Helper()
	before := n.driver.Calls(op)
	n.driver.Intercept(op, func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	})
	start()
	testkit.Until(n.t, "the driver is called", func() bool { return n.driver.Calls(op) > before })
	n.KillAgent()
	n.driver.Intercept(op, nil)
}

func (n draNode) crashes() {
	var pod *v1.Pod
	n.killDuring(dradriver.Prepare, func() { pod = n.Create(claimingPod("crash")) })
	n.StartAgent()
	n.AwaitPodReady(pod.Name)

	const key = "default/crash/main"
	container := n.AwaitRunning(key)[key]
	n.KillAgent()
	n.StartAgent()
	n.AwaitSynced()
	if got := n.Running()[key]; got != container || len(n.driver.Prepared()) != 1 {
		n.t.Errorf("after a restart of the agent: container %q with claims %q, want %s with one", got, n.driver.Prepared(), container)
	}

	n.killDuring(dradriver.Unprepare, func() { n.Delete(pod.Name) })
	n.AwaitPod(pod.Name, "has not terminated in the API", func(pod *v1.Pod) error {
		if pod.Status.Phase != v1.PodRunning {
			return fmt.Errorf("phase %s", pod.Status.Phase)
		}
		return nil
	})
	before := n.driver.Calls(dradriver.Unprepare)
	n.StartAgent()
	n.AwaitGone(pod.Name, pod.UID)
	if n.driver.Calls(dradriver.Unprepare) == before {
		n.t.Error("the interrupted call was not repeated")
	}
}

// orphan removes a pod that has a prepared claim and nothing in the runtime.
func (n draNode) orphan() {
	var pod *v1.Pod
	n.killDuring(dradriver.Prepare, func() { pod = n.Create(claimingPod("orphan")) })
	n.must(n.Admin.CoreV1().Pods(pod.Namespace).Delete(n.t.Context(), pod.Name, *metav1.NewDeleteOptions(0)))
	n.StartAgent()
	testkit.Until(n.t, "the claim is unprepared", func() bool { return len(n.driver.Prepared()) == 0 })
}

func (n draNode) reboots() {
	pod := n.Run(claimingPod("reboot"))
	n.Reboot()
	n.driver.RemoveSpecs()
	n.StartAgent()
	n.AwaitRunning("default/reboot/main")
	if prepared := n.driver.Prepared(); len(prepared) != 1 {
		n.t.Errorf("prepared claims: got %q, want the pod's", prepared)
	}
	n.remove(pod)
}

func (n draNode) uninstalls() {
	n.driver.Stop()
	n.Eventually("its ResourceSlices are deleted", func(ctx context.Context) (bool, error) {
		list, err := n.Admin.ResourceV1().ResourceSlices().List(ctx, metav1.ListOptions{})
		return err == nil && len(list.Items) == 0, err
	})
}
