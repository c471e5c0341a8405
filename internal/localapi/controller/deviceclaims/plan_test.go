package deviceclaims

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podresource "k8s.io/component-helpers/resource"
	"sigs.k8s.io/yaml"
)

func decode[T any](t *testing.T, document string) *T {
	t.Helper()
	obj := new(T)
	if err := yaml.UnmarshalStrict([]byte(document), obj); err != nil {
		t.Fatal(err)
	}
	return obj
}

func TestPlan(t *testing.T) {
	const (
		named     = `{metadata: {uid: pod}, spec: {resourceClaims: [{name: c, resourceClaimName: claim}]}}`
		generated = `{metadata: {uid: pod}, spec: {resourceClaims: [{name: c, resourceClaimTemplateName: template}]},
			status: {resourceClaimStatuses: [{name: c, resourceClaimName: claim}]}}`
		request   = `spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu, allocationMode: ExactCount, count: 1}}]}}`
		elsewhere = `allocation: {nodeSelector: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [old]}]}]}}`
		attaching = `{metadata: {name: claim}, status: {allocation: {allocationTimestamp: "2026-01-01T%s:00Z",
			devices: {results: [{driver: d, pool: p, device: a, bindingConditions: [Attached]}]}}}}`
	)
	now := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	for _, tc := range []struct {
		name, pod, claim, want string
		released               bool
	}{
		{"missing template", `spec: {resourceClaims: [{name: c, resourceClaimTemplateName: other}]}`, `{}`, `resourceclaimtemplate "other" not found`, false},
		{"not created yet", `spec: {resourceClaims: [{name: c, resourceClaimTemplateName: template}]}`, `{}`, "is not created yet", false},
		{"foreign claim", generated, `{metadata: {name: claim}}`, "was not created for this pod", false},
		{"deleted claim", named, `{metadata: {name: claim, deletionTimestamp: "2026-01-01T00:00:00Z"}}`, "is being deleted", false},
		{"missing class", named, `{metadata: {name: claim}, ` + strings.Replace(request, "gpu", "tpu", 1) + `}`, "device class tpu does not exist", false},
		{"no driver", named, `{metadata: {name: claim}, ` + request + `}`, "no driver has published devices", false},
		{"restored from another node", named, `{metadata: {name: claim}, status: {` + elsewhere + `}}`, "not available on this node", true},
		{"in use elsewhere", named, `{metadata: {name: claim}, status: {reservedFor: [{uid: other}], ` + elsewhere + `}}`, "not available on this node", false},
		{"attaching", named, fmt.Sprintf(attaching, "11:51"), "waiting for condition Attached of device d/p/a", false},
		{"attaching for too long", named, fmt.Sprintf(attaching, "11:50"), "timed out waiting", true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			inv := &Inventory{
				node:      decode[corev1.Node](t, `metadata: {name: node1}`),
				classes:   classList{decode[resourcev1.DeviceClass](t, `metadata: {name: gpu}`)},
				templates: []*resourcev1.ResourceClaimTemplate{decode[resourcev1.ResourceClaimTemplate](t, `metadata: {name: template}`)},
				claims:    []*resourcev1.ResourceClaim{decode[resourcev1.ResourceClaim](t, tc.claim)},
			}
			p, err := inv.Plan(t.Context(), decode[corev1.Pod](t, tc.pod), now)
			if got := p.Reason.String() + p.Waiting; err != nil || !strings.Contains(got, tc.want) || len(p.unusable) > 0 != tc.released {
				t.Errorf("got %q, %d released, %v; want %q, released: %t", got, len(p.unusable), err, tc.want, tc.released)
			}
		})
	}
}

func TestClassFor(t *testing.T) {
	class := func(name string, created int64) *resourcev1.DeviceClass {
		return &resourcev1.DeviceClass{
			ObjectMeta: metav1.ObjectMeta{Name: name, CreationTimestamp: metav1.Unix(created, 0)},
			Spec:       resourcev1.DeviceClassSpec{ExtendedResourceName: new("example.com/gpu")},
		}
	}
	classes := classList{class("a", 1), class("c", 2), class("b", 2)}
	for name, want := range map[corev1.ResourceName]*resourcev1.DeviceClass{
		"example.com/gpu": classes[2], "deviceclass.resource.kubernetes.io/a": classes[0], "example.com/tpu": nil,
	} {
		if got := classes.classFor(name); got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

// The claim has as many devices as the pod requests, each container gets at least its own request,
// and containers that run at the same time share none.
func TestExtendedRequestsProperties(t *testing.T) {
	const gpu = "example.com/gpu"
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 0))
		var containers []corev1.Container
		inits := r.IntN(4)
		for i := range inits + 1 + r.IntN(2) {
			c := corev1.Container{Name: fmt.Sprint(i)}
			c.Resources.Requests = corev1.ResourceList{gpu: *resource.NewQuantity(r.Int64N(5), resource.DecimalSI)}
			if i >= inits || r.IntN(2) == 0 {
				c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
			}
			containers = append(containers, c)
		}
		pod := &corev1.Pod{Spec: corev1.PodSpec{InitContainers: containers[:inits], Containers: containers[inits:]}}
		var e extendedRequests
		e.add(pod, gpu, "class")

		counts, total := map[string]int64{}, int64(0)
		for _, request := range e.requests {
			counts[request.Name] = request.Exactly.Count
			total += request.Exactly.Count
		}
		if want := podresource.PodRequests(pod, podresource.PodResourcesOptions{})[gpu]; total != want.Value() {
			t.Fatalf("seed %d: got %d devices, want %d", seed, total, want.Value())
		}
		held := map[string]bool{} // by containers that are still running
		for _, c := range containers {
			var got int64
			for _, m := range e.mappings {
				if m.ContainerName != c.Name {
					continue
				}
				if held[m.RequestName] {
					t.Fatalf("seed %d: container %s shares request %s", seed, c.Name, m.RequestName)
				}
				got += counts[m.RequestName]
				held[m.RequestName] = c.RestartPolicy != nil
			}
			if want := c.Resources.Requests[gpu]; got < want.Value() {
				t.Fatalf("seed %d: container %s got %d devices, want %d", seed, c.Name, got, want.Value())
			}
		}
	}
}
