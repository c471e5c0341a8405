package dra

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	v1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/dynamic-resource-allocation/kubeletplugin"
	healthv1 "k8s.io/kubelet/pkg/apis/dra-health/v1"
	podresourcesv1 "k8s.io/kubelet/pkg/apis/podresources/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/fakes/dradriver"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// The CDI devices of the first two requests of the claim "c".
const (
	firstGPU  = gpus + "/device=c-uid-dev-0"
	secondGPU = gpus + "/device=c-uid-dev-1"
)

func fail(context.Context) error { return errors.New("the device is on fire") }

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got error %v, want one with %q", err, text)
	}
}

func (n *node) wantNoCheckpoint() {
	n.t.Helper()
	if _, err := os.Stat(filepath.Join(n.dir, checkpointFile)); !errors.Is(err, fs.ErrNotExist) {
		n.t.Errorf("checkpoint: got %v, want no file", err)
	}
}

func TestSharedClaim(t *testing.T) {
	for name, option := range map[string]kubeletplugin.Option{"v1": kubeletplugin.NodeV1beta1(false), "v1beta1": kubeletplugin.NodeV1(false)} {
		t.Run(name, func(t *testing.T) {
			n, ctx := startNode(t), t.Context()
			d := n.driver(gpus, option)
			a, b := newPod("a", "c"), newPod("b", "c")
			b.Spec.Containers[0].Resources.Claims[0].Request = "r1"
			n.claim("c", []string{gpus, gpus}, a, b)

			n.must(n.Prepare(ctx, a))
			n.must(n.Prepare(ctx, b))
			n.wantDevices(a, firstGPU, secondGPU)
			n.wantDevices(b, secondGPU)
			n.must(n.Unprepare(ctx, a.UID))
			n.wantPrepared(d, "c")
			n.must(n.Unprepare(ctx, b.UID))
			n.wantPrepared(d)
			if p, u := d.Calls(dradriver.Prepare), d.Calls(dradriver.Unprepare); p != 1 || u != 1 {
				t.Errorf("prepared %d and unprepared %d times, want once each", p, u)
			}
			n.wantNoCheckpoint()
		})
	}
}

// Pods that come and go concurrently always find their shared claims prepared.
func TestConcurrentPods(t *testing.T) {
	n, ctx := startNode(t), t.Context()
	d := n.driver(gpus)
	pods := []*v1.Pod{newPod("a", "c", "d"), newPod("b", "d", "c"), newPod("e", "c")}
	n.claim("c", []string{gpus}, pods...)
	n.claim("d", []string{gpus}, pods...)
	var wg sync.WaitGroup
	for _, pod := range pods {
		wg.Go(func() {
			for range 10 {
				if err := n.Prepare(ctx, pod); err != nil || !slices.Contains(d.Prepared(), "c") {
					t.Errorf("pod %s would start without its claim: %v", pod.Name, err)
				}
				if err := n.Unprepare(ctx, pod.UID); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	n.wantPrepared(d)
	n.wantNoCheckpoint()
}

func TestUnusableClaim(t *testing.T) {
	for want, change := range map[string]func(*v1.Pod, *resourcev1.ResourceClaim){
		"not found":                 func(_ *v1.Pod, c *resourcev1.ResourceClaim) { c.Name = "other" },
		"not reserved for this pod": func(_ *v1.Pod, c *resourcev1.ResourceClaim) { c.Status.ReservedFor[0].UID = "other" },
		"not allocated":             func(_ *v1.Pod, c *resourcev1.ResourceClaim) { c.Status.Allocation = nil },
		"is not registered":         func(_ *v1.Pod, c *resourcev1.ResourceClaim) { c.Status.Allocation.Devices.Results[0].Driver = nics },
		"not created yet": func(p *v1.Pod, _ *resourcev1.ResourceClaim) {
			p.Spec.ResourceClaims[0] = v1.PodResourceClaim{Name: "my-c", ResourceClaimTemplateName: new("template")}
		},
		"not owner": func(p *v1.Pod, _ *resourcev1.ResourceClaim) {
			p.Spec.ResourceClaims[0] = v1.PodResourceClaim{Name: "my-c", ResourceClaimTemplateName: new("template")}
			p.Status.ResourceClaimStatuses = []v1.PodResourceClaimStatus{{Name: "my-c", ResourceClaimName: new("c")}}
		},
	} {
		t.Run(want, func(t *testing.T) {
			n := startNode(t)
			d := n.driver(gpus)
			pod := newPod("a", "c")
			claim := newClaimObject("c", []string{gpus}, pod)
			change(pod, claim)
			n.must(n.api.Tracker().Add(claim))
			wantError(t, n.Prepare(t.Context(), pod), want)
			n.wantPrepared(d)
			n.wantNoCheckpoint()
			n.must(n.Unprepare(t.Context(), pod.UID))
		})
	}
}

// A claim that was deleted by force and created again is not mistaken for the prepared one.
func TestReplacedClaim(t *testing.T) {
	n, ctx := startNode(t), t.Context()
	n.driver(gpus)
	a, b := newPod("a", "c"), newPod("b", "c")
	n.claim("c", []string{gpus}, a)
	n.must(n.Prepare(ctx, a))
	replacement := newClaimObject("c", []string{gpus}, b)
	replacement.UID = "new"
	n.must(n.api.ResourceV1().ResourceClaims("default").Delete(ctx, "c", metav1.DeleteOptions{}))
	n.must(n.api.Tracker().Add(replacement))

	wantError(t, n.Prepare(ctx, b), "UID c-uid")
	n.must(n.Unprepare(ctx, a.UID))
	n.must(n.Prepare(ctx, b))
	n.wantDevices(b, gpus+"/device=new-dev-0")
}

// A call that fails may have had its effect, in any of a claim's drivers.
func TestFailingDriver(t *testing.T) {
	n, ctx := startNode(t), t.Context()
	gpu, nic := n.driver(gpus), n.driver(nics)
	a, b := newPod("a", "c"), newPod("b", "c")
	n.claim("c", []string{gpus, nics}, a, b)

	nic.Intercept(dradriver.Prepare, fail)
	wantError(t, n.Prepare(ctx, a), "on fire")
	n.restart()
	n.awaitConnected(gpus, 1)
	n.awaitConnected(nics, 1)
	n.must(n.Unprepare(ctx, a.UID))
	n.wantPrepared(gpu)
	n.wantPrepared(nic)

	nic.Intercept(dradriver.Prepare, nil)
	n.must(n.Prepare(ctx, a))
	gpu.Intercept(dradriver.Unprepare, fail)
	wantError(t, n.Unprepare(ctx, a.UID), "on fire")
	n.must(n.Prepare(ctx, b))
	n.must(n.Unprepare(ctx, a.UID))
	n.wantPrepared(gpu, "c")
	n.wantPrepared(nic, "c")
}

func TestSkippedOperations(t *testing.T) {
	const all, prepare = resourcev1.SkipNodeOperationAll, resourcev1.SkipNodeOperationNodePrepareResources
	type ops = []resourcev1.SkipNodeOperation
	for _, tc := range []struct{ first, second, want ops }{
		{ops{all}, ops{all}, ops{all}},
		{ops{all}, ops{prepare}, ops{prepare}},
		{ops{prepare}, ops{all}, ops{prepare}},
		{ops{all}, nil, nil},
		{nil, ops{all}, nil},
	} {
		object := newClaimObject("c", []string{gpus, gpus})
		results := object.Status.Allocation.Devices.Results
		results[0].SkipNodeOperations, results[1].SkipNodeOperations = tc.first, tc.second
		c, err := newClaim(object)
		if err != nil {
			t.Fatal(err)
		}
		got, called := c.DriverState[gpus].SkipNodeOperations, len(byDriver([]*claim{c}, prepare)) > 0
		if !slices.Equal(got, tc.want) || called != (tc.want == nil) {
			t.Errorf("%v and %v: skips %v, called: %t; want %v", tc.first, tc.second, got, called, tc.want)
		}
	}
}

func TestRestart(t *testing.T) {
	n, ctx := startNode(t), t.Context()
	d := n.driver(gpus)
	stays, removed := newPod("stays", "c"), newPod("removed", "d")
	n.claim("c", []string{gpus}, stays)
	n.claim("d", []string{gpus}, removed)
	n.must(n.Prepare(ctx, stays))
	n.must(n.Prepare(ctx, removed))
	d.Stop()
	n.stop()
	n.removed.Insert(removed.UID)
	n.restart()

	n.wantDevices(stays, firstGPU) // a container restarts without the driver
	wantError(t, n.Prepare(ctx, stays), "is not registered")
	d = n.driver(gpus)
	n.awaitChanged(stays)
	testkit.Until(t, "the claim of the removed pod is released", func() bool { return len(n.records()) == 1 })
	n.wantPrepared(d, "c")

	d.RemoveSpecs() // a reboot
	n.must(n.Prepare(ctx, stays))
	n.wantPrepared(d, "c")
}

func TestFullDisk(t *testing.T) {
	n, ctx := startNode(t), t.Context()
	d := n.driver(gpus)
	old, fresh := newPod("old", "c"), newPod("fresh", "d")
	n.claim("c", []string{gpus}, old)
	n.claim("d", []string{gpus}, fresh)
	n.must(n.Prepare(ctx, old))
	n.restart()
	n.awaitConnected(gpus, 1)

	restore := n.failWrites()
	wantError(t, n.Prepare(ctx, fresh), "save the DRA checkpoint")
	n.wantPrepared(d, "c")
	n.must(n.Prepare(ctx, old)) // what ran before starts again
	n.must(n.Unprepare(ctx, old.UID))
	n.wantPrepared(d)

	restore()
	n.must(n.Prepare(ctx, fresh))
	n.must(n.Unprepare(ctx, fresh.UID))
	n.wantNoCheckpoint()
}

func TestCorruptCheckpoint(t *testing.T) {
	n := newNode(t)
	path := filepath.Join(n.dir, checkpointFile)
	n.must(os.WriteFile(path, []byte(`{"Data":`), 0o600))
	n.restart()
	n.restart() // the warning outlasts the process that found the damage
	if got := n.Problems(); len(got) != 1 || got[0].Code != health.DRACheckpointDamaged || !strings.Contains(string(got[0].Hint), path+".aside") {
		t.Errorf("got the problems %v, want one that names the damaged file", got)
	}

	n.driver(gpus)
	pod := newPod("a", "c")
	n.claim("c", []string{gpus}, pod)
	n.wantDevices(pod, firstGPU) // a container restarts in its old sandbox

	n.must(os.Remove(path + ".aside"))
	if got := n.Problems(); len(got) > 0 {
		t.Errorf("got the problems %v after the remedy", got)
	}
}

func TestRollingUpdate(t *testing.T) {
	n, ctx := startNode(t), t.Context()
	old := n.driver(gpus, kubeletplugin.RollingUpdate("old"))
	updated := n.driver(gpus, kubeletplugin.RollingUpdate("new"))
	pod := newPod("a", "c")
	n.claim("c", []string{gpus}, pod)
	n.must(n.Prepare(ctx, pod))
	updated.Stop() // a rollback
	n.awaitConnected(gpus, 1)
	n.must(n.Unprepare(ctx, pod.UID))
	if p, u := updated.Calls(dradriver.Prepare), old.Calls(dradriver.Unprepare); p != 1 || u != 1 {
		t.Errorf("the new plugin prepared %d times and the old one unprepared %d times, want once each", p, u)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.mu.wipes) > 0 {
		t.Error("the slices of a connected driver are about to be deleted")
	}
}

func TestWipe(t *testing.T) {
	selector := func(driver string) string { return "spec.driver=" + driver + ",spec.nodeName=n1" }
	t.Run("a driver that was removed before the start", func(t *testing.T) {
		n := newNode(t)
		n.must(n.api.Tracker().Add(&resourcev1.ResourceSlice{
			ObjectMeta: metav1.ObjectMeta{Name: "s"}, Spec: resourcev1.ResourceSliceSpec{Driver: nics, NodeName: new("n1")},
		}))
		n.wipeDelay = time.Millisecond
		n.restart()
		testkit.Until(t, "its slices are deleted", func() bool { return slices.Equal(n.wiped(), []string{selector(nics)}) })
	})
	t.Run("a driver that is registered and stops serving", func(t *testing.T) {
		n := newNode(t)
		n.wipeDelay = time.Millisecond
		n.restart()
		n.startDriver(gpus, kubeletplugin.DRAService(false))
		testkit.Until(t, "its slices are deleted before it listens", func() bool { return len(n.wiped()) > 0 })
		service := n.driver(gpus, kubeletplugin.RegistrationService(false))
		n.api.ClearActions()
		service.Stop()
		testkit.Until(t, "its slices are deleted again", func() bool { return slices.Contains(n.wiped(), selector(gpus)) })
	})
}

func TestInvalidPlugin(t *testing.T) {
	n := startNode(t)
	wantError(t, n.Register(t.Context(), "not a name", "socket", []string{"v1.DRAPlugin"}), "invalid DRA driver name")
	wantError(t, n.Register(t.Context(), gpus, "socket", []string{"v1alpha4.Node"}), "offers neither")
}

func TestUnused(t *testing.T) {
	n, pod := startNode(t), newPod("a")
	n.must(n.Prepare(t.Context(), pod))
	n.must(n.Unprepare(t.Context(), pod.UID))
	n.wantDevices(pod)
	testkit.Until(t, "the slices are listed", func() bool { return len(n.api.Actions()) > 0 })
	n.stop()
	if actions := n.api.Actions(); len(actions) != 1 || !actions[0].Matches("list", "resourceslices") {
		t.Errorf("got requests %v, want one list", actions)
	}
	n.wantNoCheckpoint()
}

func TestHealth(t *testing.T) {
	for name, option := range map[string]kubeletplugin.Option{"v1": kubeletplugin.HealthV1alpha1(false), "v1alpha1": kubeletplugin.HealthV1(false)} {
		t.Run(name, func(t *testing.T) {
			n := startNode(t)
			d := n.driver(gpus, option)
			pod := newPod("a", "c")
			pod.Spec.Containers[0].Resources.Claims[0].Request = "r1"
			n.claim("c", []string{gpus, gpus}, pod)
			n.must(n.Prepare(t.Context(), pod))
			check := func(health v1.ResourceHealthStatus, message *string) {
				t.Helper()
				want := []v1.ResourceStatus{{Name: "claim:my-c/r1", Resources: []v1.ResourceHealth{{ResourceID: secondGPU, Health: health, Message: message}}}}
				if diff := cmp.Diff(want, n.Health(pod, &pod.Spec.Containers[0])); diff != "" {
					t.Errorf("health (-want +got):\n%s", diff)
				}
			}
			check(v1.ResourceHealthStatusUnknown, nil)
			d.SetHealth("dev-1", kubeletplugin.HealthStatusUnhealthy, "too hot")
			n.awaitChanged(pod)
			check(v1.ResourceHealthStatusUnhealthy, new("too hot"))
			d.Stop()
			n.awaitChanged(pod)
			check(v1.ResourceHealthStatusUnknown, nil)
		})
	}
}

func TestHealthReport(t *testing.T) {
	m, p, now := new(Manager), &plugin{driver: gpus}, time.Now()
	m.mu.plugins = map[string][]*plugin{gpus: {p}}
	m.setHealth(p, []*healthv1.DeviceHealth{{
		Device: &healthv1.DeviceIdentifier{PoolName: "n1", DeviceName: "dev-0"}, Health: healthv1.HealthStatus_HEALTHY, Message: strings.Repeat("é", 1000),
	}}, now)
	id := deviceID{"n1", "dev-0"}
	got := m.healthLocked(gpus, id, now.Add(defaultHealthTimeout))
	if got.status != v1.ResourceHealthStatusHealthy || len(got.message) > v1.ResourceHealthMessageMaxLength || !utf8.ValidString(got.message) {
		t.Errorf("got %+v, want it healthy with a truncated message", got)
	}
	if got := m.healthLocked(gpus, id, now.Add(defaultHealthTimeout+time.Second)); got.status != v1.ResourceHealthStatusUnknown {
		t.Errorf("after the timeout: got %s, want Unknown", got.status)
	}
}

func TestExtendedResource(t *testing.T) {
	n := startNode(t)
	n.driver(gpus)
	pod := newPod("a")
	pod.Status.ExtendedResourceClaimStatus = &v1.PodExtendedResourceClaimStatus{
		ResourceClaimName: "c",
		RequestMappings: []v1.ContainerExtendedResourceRequest{
			{ContainerName: "other", ResourceName: "example.com/gpu", RequestName: "r0"},
			{ContainerName: "main", ResourceName: "example.com/gpu", RequestName: "r1"},
		},
	}
	n.claim("c", []string{gpus, gpus}, pod)
	n.must(n.Prepare(t.Context(), pod))
	n.wantDevices(pod, secondGPU)

	want := []*podresourcesv1.DynamicResource{{ClaimName: "c", ClaimNamespace: "default", ClaimResources: []*podresourcesv1.ClaimResource{
		{DriverName: gpus, PoolName: "n1", DeviceName: "dev-0", CdiDevices: []*podresourcesv1.CDIDevice{{Name: firstGPU}}},
		{DriverName: gpus, PoolName: "n1", DeviceName: "dev-1", CdiDevices: []*podresourcesv1.CDIDevice{{Name: secondGPU}}},
	}}}
	if diff := cmp.Diff(want, n.Resources(pod, &pod.Spec.Containers[0]), protocmp.Transform()); diff != "" {
		t.Errorf("pod resources (-want +got):\n%s", diff)
	}
}

func TestMetrics(t *testing.T) {
	n := startNode(t)
	n.driver(gpus)
	pod := newPod("a", "c")
	n.claim("c", []string{gpus}, pod)
	n.must(n.Prepare(t.Context(), pod))
	families, err := n.registry.Gather()
	n.must(err)
	var got []string
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			line := family.GetName()
			for _, label := range metric.GetLabel() {
				line += " " + label.GetValue()
			}
			got = append(got, fmt.Sprint(line, " ", metric.GetGauge().GetValue()+float64(metric.GetHistogram().GetSampleCount())))
		}
	}
	want := []string{
		"dra_grpc_operations_duration_seconds gpu.example.com OK /k8s.io.kubelet.pkg.apis.dra.v1.DRAPlugin/NodePrepareResources 1",
		"dra_operations_duration_seconds false PrepareResources 1",
		"dra_resource_claims_in_use <any> 1",
		"dra_resource_claims_in_use gpu.example.com 1",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("metrics (-want +got):\n%s", diff)
	}
}
