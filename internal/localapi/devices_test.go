package localapi

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A deviceTest has a namespace, a driver, a DeviceClass, an extended resource and a
// ResourceClaimTemplate, all named after the test.
type deviceTest struct {
	*testing.T

	s      *Server
	client kubernetes.Interface
	name   string
}

func newDeviceTest(t *testing.T, s *Server, name string) deviceTest {
	d := deviceTest{t, s, clientFor(t, s.AdminConfig()), name}
	newNamespace(t, d.client, name)
	apply(t, s, "", fmt.Sprintf(`{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: %[1]s},
		spec: {extendedResourceName: example.com/%[1]s, selectors: [{cel: {expression: 'device.driver == "%[1]s.example.com"'}}]}}`, name))
	apply(t, s, name, fmt.Sprintf(`{apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: {name: %[1]s},
		spec: {spec: {devices: {requests: [{name: r, exactly: {deviceClassName: %[1]s}}]}}}}`, name))
	return d
}

func (d deviceTest) publish(devices string) {
	apply(d.T, d.s, "", fmt.Sprintf(`{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: %[1]s},
		spec: {driver: %[1]s.example.com, nodeName: node1, pool: {name: p, resourceSliceCount: 1}, devices: [%s]}}`, d.name, devices))
}

// createPod creates a pod with the named claim, or with one from the template if claim is "".
func (d deviceTest) createPod(name, claim string) {
	entry := corev1.PodResourceClaim{Name: "device", ResourceClaimTemplateName: &d.name}
	if claim != "" {
		entry = corev1.PodResourceClaim{Name: "device", ResourceClaimName: &claim}
	}
	createPod(d.T, d.client, testPod(d.name, name, func(p *corev1.Pod) { p.Spec.ResourceClaims = []corev1.PodResourceClaim{entry} }))
}

func (d deviceTest) claim(name string) *resourcev1.ResourceClaim {
	d.Helper()
	claim, err := d.client.ResourceV1().ResourceClaims(d.name).Get(d.Context(), name, metav1.GetOptions{})
	if err != nil {
		d.Fatal(err)
	}
	return claim
}

func (d deviceTest) generatedClaim(pod *corev1.Pod) *resourcev1.ResourceClaim {
	return d.claim(*pod.Status.ResourceClaimStatuses[0].ResourceClaimName)
}

func testDeviceClaims(t *testing.T, s *Server) {
	const ns = "gpu"
	d := newDeviceTest(t, s, ns)
	d.createPod("first", "shared")
	waitPending(t, d.client, ns, "first", `resourceclaim "shared" not found`)
	apply(t, s, ns, `{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {name: shared},
		spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu}}]}}}`)
	waitPending(t, d.client, ns, "first", "cannot allocate all claims")
	d.publish("{name: only}")
	d.createPod("second", "shared")
	waitBound(t, d.client, ns, "first")
	waitBound(t, d.client, ns, "second")
	if status := d.claim("shared").Status; len(status.ReservedFor) != 2 || status.Allocation.Devices.Results[0].Device != "only" {
		t.Errorf("got %+v, want the device reserved for two pods", status)
	}

	d.createPod("third", "")
	waitPending(t, d.client, ns, "third", "too few matching devices are free")
	removePod(t, d.client, ns, "first")
	removePod(t, d.client, ns, "second")
	generated := d.generatedClaim(waitBound(t, d.client, ns, "third"))
	if allocation := d.claim("shared").Status.Allocation; allocation != nil {
		t.Errorf("the unused claim still has %+v", allocation)
	}
	removePod(t, d.client, ns, "third")
	waitForDeletion(t, "the generated claim", func() error {
		_, err := d.client.ResourceV1().ResourceClaims(ns).Get(t.Context(), generated.Name, metav1.GetOptions{})
		return err
	})
}

func testDeviceTaints(t *testing.T, s *Server) {
	const ns = "tainted"
	d := newDeviceTest(t, s, ns)
	d.publish("{name: only}")
	d.createPod("evicted", "")
	waitBound(t, d.client, ns, "evicted")
	apply(t, s, "", `{apiVersion: resource.k8s.io/v1, kind: DeviceTaintRule, metadata: {name: broken},
		spec: {deviceSelector: {driver: tainted.example.com}, taint: {key: broken, effect: NoExecute}}}`)
	waitForPod(t, d.client, ns, "evicted", "is evicted", func(p *corev1.Pod) bool { return p.DeletionTimestamp != nil })
	removePod(t, d.client, ns, "evicted")
	testkit.Until(t, "the device is free", func() bool {
		claims, err := d.client.ResourceV1().ResourceClaims(ns).List(t.Context(), metav1.ListOptions{})
		return err == nil && len(claims.Items) == 0
	})
	d.createPod("next", "")
	waitPending(t, d.client, ns, "next", "free and untainted")
	if err := d.client.ResourceV1().DeviceTaintRules().Delete(t.Context(), "broken", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	waitBound(t, d.client, ns, "next")
}

func testExtendedResources(t *testing.T, s *Server) {
	const ns = "fpga"
	d := newDeviceTest(t, s, ns)
	d.publish("{name: a}, {name: b}")
	for _, name := range []string{"first", "second"} {
		apply(t, s, ns, `{apiVersion: v1, kind: Pod, metadata: {name: `+name+`},
			spec: {containers: [{name: c, image: i, resources: {limits: {example.com/fpga: 2}}}]}}`)
		waitBound(t, d.client, ns, "first")
	}
	waitPending(t, d.client, ns, "second", "cannot allocate all claims")
	removePod(t, d.client, ns, "first")
	status := waitBound(t, d.client, ns, "second").Status.ExtendedResourceClaimStatus
	results := d.claim(status.ResourceClaimName).Status.Allocation.Devices.Results
	if len(results) != 2 || len(status.RequestMappings) != 1 || status.RequestMappings[0].RequestName != results[0].Request {
		t.Errorf("got %+v and %+v, want two devices for the container", status, results)
	}
}

func testBindingConditions(t *testing.T, s *Server) {
	const ns = "fabric"
	d := newDeviceTest(t, s, ns)
	const conditions = "bindingConditions: [Attached], bindingFailureConditions: [Failed]"
	d.publish("{name: a, " + conditions + "}")
	d.createPod("pod", "")
	claim := d.generatedClaim(waitPending(t, d.client, ns, "pod", "waiting for condition Attached of device fabric.example.com/p/a"))
	report := func(device, condition string) {
		patch := fmt.Appendf(nil, `{"status": {"devices": [{"driver": "fabric.example.com", "pool": "p", "device": %q,
			"conditions": [{"type": %q, "status": "True", "reason": "Test", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}]}}`, device, condition)
		if _, err := d.client.ResourceV1().ResourceClaims(ns).Patch(t.Context(), claim.Name, types.MergePatchType, patch, metav1.PatchOptions{}, "status"); err != nil {
			t.Fatal(err)
		}
	}
	d.publish("{name: b, " + conditions + "}")
	report("a", "Failed")
	waitPending(t, d.client, ns, "pod", "of device fabric.example.com/p/b")
	report("b", "Attached")
	waitBound(t, d.client, ns, "pod")
}
