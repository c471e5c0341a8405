//go:build full

package differential

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"

	"github.com/holdfast-dev/holdfast/test/fakes/dradriver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestSwapManagers replaces the kubelet while a pod has an exclusive CPU and a prepared
// ResourceClaim. The kubelet that adopts the pod must retain both, and release them with the pod.
func TestSwapManagers(t *testing.T) {
	testenv.Need(t, upstreamKubelet, "unshare", "findmnt")
	s := newSwap(t)
	s.Options.ReservedCPUs = "0"
	theirs := startUpstream(t, s.Node)
	driver := s.startDRADriver()
	s.Run(s.pod("shared"))

	for _, step := range []struct {
		pod, how string
		change   func()
	}{
		{"upstream", "by Holdfast", func() { theirs.stop(); s.StartAgent() }},
		{"holdfast", "by upstream", func() { s.StopAgent(); theirs.start() }},
	} {
		all := s.cpus("shared")
		s.Run(s.pinnedPod(step.pod))
		testkit.Until(t, "the shared pool shrinks", func() bool { return s.cpus("shared") != all })
		cpus := func() []string { return []string{s.cpus(step.pod), s.cpus("shared")} }
		before := cpus()

		s.replace(step.how, step.change)
		if diff := cmp.Diff(before, cpus()); diff != "" {
			t.Errorf("replaced %s: exclusive and shared CPUs (-before +after):\n%s", step.how, diff)
		}
		if prepared := driver.Prepared(); len(prepared) != 1 {
			t.Errorf("replaced %s: prepared claims %q, want the pod's", step.how, prepared)
		}

		s.deletePods(step.pod)
		testkit.Until(t, "the claim is unprepared", func() bool { return len(driver.Prepared()) == 0 })
		testkit.Eventually(t, "the CPU returns to the shared pool", func() error {
			if got := s.cpus("shared"); got != all {
				return fmt.Errorf("got %s, want %s", got, all)
			}
			return nil
		})
	}
}

// startDRADriver starts a driver with one device, and creates the claim template "gpu" for it.
func (s *swap) startDRADriver() *dradriver.Driver {
	s.t.Helper()
	driver := dradriver.Start(s.t, dradriver.Config{
		Name: "t" + rand.String(5) + ".test", Node: s.Name, Client: s.Admin, KubeletDir: s.Instance.Path("kubelet"),
	})
	driver.Publish("gpu-0")
	class, err := s.Admin.ResourceV1().DeviceClasses().Create(s.t.Context(), driver.Class(), metav1.CreateOptions{})
	testkit.Must(s.t, err)
	template := &resourcev1.ResourceClaimTemplate{ObjectMeta: metav1.ObjectMeta{Name: "gpu"}}
	template.Spec.Spec.Devices.Requests = []resourcev1.DeviceRequest{{Name: "one", Exactly: &resourcev1.ExactDeviceRequest{DeviceClassName: class.Name}}}
	_, err = s.Admin.ResourceV1().ResourceClaimTemplates(metav1.NamespaceDefault).Create(s.t.Context(), template, metav1.CreateOptions{})
	testkit.Must(s.t, err)
	return driver
}

// pinnedPod returns a Guaranteed pod with one CPU and a claim.
func (s *swap) pinnedPod(name string) *v1.Pod {
	pod := s.pod(name)
	pod.Spec.ResourceClaims = []v1.PodResourceClaim{{Name: "gpu", ResourceClaimTemplateName: new("gpu")}}
	pod.Spec.Containers[0].Resources = v1.ResourceRequirements{
		Limits: v1.ResourceList{v1.ResourceCPU: resource.MustParse("1"), v1.ResourceMemory: resource.MustParse("64Mi")},
		Claims: []v1.ResourceClaim{{Name: "gpu"}},
	}
	// Either kubelet would restart the container if it expected another CPU quota.
	pod.Spec.Containers[0].ResizePolicy = []v1.ContainerResizePolicy{{ResourceName: v1.ResourceCPU, RestartPolicy: v1.RestartContainer}}
	return pod
}

// cpus returns the CPUs on which a pod's container may run.
func (s *swap) cpus(pod string) string {
	s.t.Helper()
	status, err := s.read(pod, "/../status")
	testkit.Must(s.t, err)
	return regexp.MustCompile(`Cpus_allowed_list:.*`).FindString(status)
}
