package inventory

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// stored returns a pod as the inventory holds it, and checks that both encodings agree.
func stored(t *testing.T, pod *corev1.Pod) *Object {
	t.Helper()
	var objects [2]Object
	for i, decode := range []func(*PartialPod) error{
		func(p *PartialPod) error {
			data, _ := pod.Marshal() // a failure yields nothing to decode
			return p.Unmarshal(data)
		},
		func(p *PartialPod) error {
			data, _ := json.Marshal(pod)
			return json.Unmarshal(data, p)
		},
	} {
		var pods Pods
		var partial PartialPod
		if err := decode(&partial); err != nil {
			t.Fatal(err)
		}
		pods.Put(&partial)
		objects[i], _ = pods.Get(pod.Namespace, pod.Name)
	}
	if objects[0] != objects[1] {
		t.Fatalf("from protobuf %+v, from JSON %+v", objects[0].spec.Value(), objects[1].spec.Value())
	}
	return &objects[0]
}

func quantities(cpu, memory string) corev1.ResourceList {
	list := corev1.ResourceList{"example.com/gpu": resource.MustParse("1")}
	for name, text := range map[corev1.ResourceName]string{"cpu": cpu, "memory": memory} {
		if text != "" {
			list[name] = resource.MustParse(text)
		}
	}
	return list
}

func TestRequestsAreTheSchedulers(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	some := func() corev1.ResourceList {
		return quantities([]string{"", "1m", "250m", "2"}[random.IntN(4)], []string{"", "1e6", "64Mi", "1.5Gi"}[random.IntN(4)])
	}
	for range 300 {
		pod := wholePod()
		pod.Spec.Containers[0].Resources.Requests = some()
		for i := range random.IntN(6) {
			c := corev1.Container{Name: fmt.Sprint(i), Resources: corev1.ResourceRequirements{Requests: some()}}
			switch random.IntN(3) {
			case 0:
				pod.Spec.Containers = append(pod.Spec.Containers, c)
				continue
			case 1:
				c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
			}
			pod.Spec.InitContainers = append(pod.Spec.InitContainers, c)
		}
		if random.IntN(3) == 0 {
			pod.Spec.Overhead = some()
		}
		if random.IntN(3) == 0 {
			pod.Spec.Resources = &corev1.ResourceRequirements{Requests: some()}
		}
		upstream := resourcehelper.PodRequests(pod.DeepCopy(), resourcehelper.PodResourcesOptions{})
		want := v1alpha1.Resources{CPU: upstream.Cpu().MilliValue() * 1e6, Memory: upstream.Memory().Value()}
		if got := stored(t, pod).Requests(); got != want {
			t.Fatalf("got %+v, want %+v for %+v", got, want, pod.Spec)
		}
	}
}

func limited(name, cpu, memory string) corev1.Container {
	return corev1.Container{Name: name, Resources: corev1.ResourceRequirements{Limits: quantities(cpu, memory)}}
}

func TestLimits(t *testing.T) {
	sidecar := limited("proxy", "1", "10")
	sidecar.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
	app := []corev1.Container{limited("app", "2", "100")}
	for name, tc := range map[string]struct {
		spec  corev1.PodSpec
		phase corev1.PodPhase
		want  v1alpha1.Resources
	}{
		"a sidecar adds":            {corev1.PodSpec{InitContainers: []corev1.Container{sidecar}, Containers: app}, "Running", v1alpha1.Resources{CPU: 3e9, Memory: 110}},
		"one container without":     {corev1.PodSpec{Containers: append(app, limited("b", "", "1")), Overhead: quantities("1", "1")}, "Running", v1alpha1.Resources{Memory: 102}},
		"a finished init container": {corev1.PodSpec{InitContainers: []corev1.Container{limited("i", "", "500")}, Containers: app}, "Running", v1alpha1.Resources{CPU: 2e9, Memory: 100}},
		"a running init container":  {corev1.PodSpec{InitContainers: []corev1.Container{sidecar, limited("i", "", "500")}, Containers: app}, "Pending", v1alpha1.Resources{Memory: 510}},
		"pod level":                 {corev1.PodSpec{Containers: []corev1.Container{limited("c", "", "1")}, Resources: &corev1.ResourceRequirements{Limits: quantities("4", "")}}, "Running", v1alpha1.Resources{CPU: 4e9, Memory: 1}},
		"beyond int64":              {corev1.PodSpec{Containers: append(app, limited("b", "1e12", "1e30"))}, "Running", v1alpha1.Resources{}},
	} {
		pod := wholePod()
		pod.Spec, pod.Status.Phase = tc.spec, tc.phase
		if o := stored(t, pod); o.Limits() != tc.want || o.Pending != (tc.phase == corev1.PodPending) {
			t.Errorf("%s: got %+v, pending %v; want %+v", name, o.Limits(), o.Pending, tc.want)
		}
	}
}

func TestContainers(t *testing.T) {
	pod := wholePod()
	pod.Spec.InitContainers = []corev1.Container{limited("migrate", "500m", "1Ki"), {Name: "proxy", RestartPolicy: new(corev1.ContainerRestartPolicyAlways)}}
	pod.Spec.Containers[0].Resources.Requests = quantities("1e12", "")
	if diff := cmp.Diff(slices.Collect(stored(t, pod).Containers), []Container{
		{Name: "migrate", Role: Init, Limits: v1alpha1.Resources{CPU: 5e8, Memory: 1024}},
		{Name: "proxy", Role: Sidecar},
		{Name: "c", Requests: v1alpha1.Resources{CPU: math.MaxInt64}},
	}); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
}

func TestWorkload(t *testing.T) {
	for owner, want := range map[[2]string]v1alpha1.Workload{
		{"ReplicaSet", "shop-api-5d8f"}: {Kind: "Deployment", Name: "shop-api"},
		{"ReplicaSet", "manual-1"}:      {Kind: "ReplicaSet", Name: "manual-1"},
		{"StatefulSet", "db-5d8f"}:      {Kind: "StatefulSet", Name: "db-5d8f"},
		{"Node", "n1"}:                  {Kind: "Pod", Name: "web"},
		{}:                              {Kind: "Pod", Name: "web"},
	} {
		pod := wholePod()
		pod.Labels["pod-template-hash"] = "5d8f"
		pod.OwnerReferences = []metav1.OwnerReference{{Kind: "ConfigMap", Name: "other"}, {Kind: owner[0], Name: owner[1], Controller: new(owner[0] != "")}}
		if got := stored(t, pod).Workload(); got != want {
			t.Errorf("owned by %v: got %v, want %v", owner, got, want)
		}
	}
}
