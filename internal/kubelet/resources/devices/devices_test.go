package devices_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/devices"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/fakes/deviceplugin"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const disk = "example.com/disk"

// agent is a running Manager in a test directory.
type agent struct {
	*devices.Manager
	t    *testing.T
	stop func()
}

func startAgent(t *testing.T, dir string) *agent {
	t.Helper()
	m, err := devices.New(devices.Config{Dir: dir, Metrics: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return &agent{Manager: m, t: t, stop: testkit.Run(t, m.Run)}
}

// counts waits until the node has the given device capacity and allocatable count.
func (a *agent) counts(capacity, allocatable string) {
	a.t.Helper()
	want := capacity + " " + allocatable
	testkit.Eventually(a.t, "devices of the node", func() error {
		all, free, _ := a.Resources()
		has, may := all[disk], free[disk]
		if got := has.String() + " " + may.String(); got != want {
			return errors.New("got " + got + ", want " + want)
		}
		return nil
	})
}

// admit calls Admit until the result is known, as the sync loop does.
func (a *agent) admit(pod *v1.Pod, others ...*v1.Pod) error {
	a.t.Helper()
	for {
		known, err := a.Admit(pod, others)
		if known {
			return err
		}
		select {
		case <-a.Decided():
		case <-time.After(time.Minute):
			a.t.Fatal("nobody decides")
		}
	}
}

// variable returns a container's devices, from the environment variable that the plugin sets.
func (a *agent) variable(pod *v1.Pod, container int) string {
	a.t.Helper()
	ctx, cancel := context.WithTimeout(a.t.Context(), time.Minute)
	defer cancel()
	allocated, err := a.Container(ctx, pod, &pod.Spec.Containers[container])
	if err != nil {
		a.t.Fatal(err)
	}
	for _, v := range allocated.Env {
		if v.Name == deviceplugin.Variable {
			return v.Value
		}
	}
	return ""
}

// requesting returns a container that requests devices.
func requesting(name, count string) v1.Container {
	quantity := v1.ResourceList{disk: resource.MustParse(count)}
	return v1.Container{Name: name, Resources: v1.ResourceRequirements{Limits: quantity, Requests: quantity}}
}

func podOf(name string, containers ...v1.Container) *v1.Pod {
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name)},
		Spec:       v1.PodSpec{Containers: containers},
	}
}

func plugin(t *testing.T, dir string, change func(*deviceplugin.Config)) (p *deviceplugin.Plugin, stop func()) {
	t.Helper()
	cfg := deviceplugin.Config{Dir: dir, Resource: disk, Devices: []string{"a", "b", "c", "d"}}
	if change != nil {
		change(&cfg)
	}
	p = deviceplugin.New(cfg)
	return p, testkit.Run(t, p.Run)
}

// Pods get exclusive devices, up to the capacity.
func TestAllocate(t *testing.T) {
	dir := t.TempDir()
	a := startAgent(t, dir)
	p, _ := plugin(t, dir, func(c *deviceplugin.Config) { c.PreStart = true })
	a.counts("4", "4")

	one, two := podOf("one", requesting("x", "1"), requesting("y", "2")), podOf("two", requesting("x", "2"))
	if err := a.admit(one); err != nil {
		t.Fatal(err)
	}
	if got, want := a.variable(one, 0)+", "+a.variable(one, 1), "a, b c"; got != want {
		t.Errorf("the pod has the devices %q, want %q", got, want)
	}
	err := a.admit(two, one)
	if err == nil || err.Error() != "requested number of devices unavailable for example.com/disk. Requested: 2, Available: 1" {
		t.Errorf("too many: got %v", err)
	}
	if err := a.admit(two); err != nil { // the first pod has terminated
		t.Errorf("the devices of a pod that ended are not reallocated: %v", err)
	}
	want := []string{"Allocate a", "Allocate b c", "PreStartContainer a", "PreStartContainer b c", "Allocate a b"}
	if diff := cmp.Diff(want, p.Calls()); diff != "" {
		t.Errorf("calls of the plugin (-want +got):\n%s", diff)
	}
	if err := a.admit(podOf("none", v1.Container{Name: "x"}), two); err != nil {
		t.Errorf("a pod without devices: %v", err)
	}
}

// The devices of init containers are reused, except those of sidecars.
func TestReuse(t *testing.T) {
	dir := t.TempDir()
	a := startAgent(t, dir)
	p, _ := plugin(t, dir, nil)
	a.counts("4", "4")
	pod := podOf("pod", requesting("main", "3"))
	sidecar := requesting("sidecar", "1")
	sidecar.RestartPolicy = new(v1.ContainerRestartPolicyAlways)
	pod.Spec.InitContainers = []v1.Container{requesting("first", "2"), sidecar, requesting("last", "1")}
	if err := a.admit(pod); err != nil {
		t.Fatal(err)
	}
	// The sidecar retains one of the first container's devices; the last container gets the other.
	want := []string{"Allocate a b", "Allocate a", "Allocate b", "Allocate b c d"}
	if diff := cmp.Diff(want, p.Calls()); diff != "" {
		t.Errorf("calls of the plugin (-want +got):\n%s", diff)
	}
}

// A plugin that supports preferences is consulted.
func TestPreference(t *testing.T) {
	dir := t.TempDir()
	a := startAgent(t, dir)
	plugin(t, dir, func(c *deviceplugin.Config) {
		c.Prefer = func(available, include []string, count int) []string {
			slices.Reverse(available)
			return append(include, available...)[:count]
		}
	})
	a.counts("4", "4")
	pod := podOf("pod", requesting("x", "2"))
	if err := a.admit(pod); err != nil {
		t.Fatal(err)
	}
	if got, want := a.variable(pod, 0), "c d"; got != want {
		t.Errorf("got the devices %q, want %q", got, want)
	}
}

// Unhealthy devices are not allocated, and the pods that hold them are notified. Nothing is
// allocatable while the plugin is disconnected, and the allocations survive its return.
func TestHealth(t *testing.T) {
	dir := t.TempDir()
	a := startAgent(t, dir)
	p, stop := plugin(t, dir, nil)
	a.counts("4", "4")
	pod := podOf("pod", requesting("x", "1"))
	if err := a.admit(pod); err != nil {
		t.Fatal(err)
	}
	p.SetIll("a", true)
	a.counts("4", "3")
	want := []v1.ResourceStatus{{Name: disk, Resources: []v1.ResourceHealth{{ResourceID: "a", Health: v1.ResourceHealthStatusUnhealthy}}}}
	if diff := cmp.Diff(want, a.Health(pod.UID, "x")); diff != "" {
		t.Errorf("health of the container's devices (-want +got):\n%s", diff)
	}
	stop()
	a.counts("4", "0")
	err := a.admit(podOf("late", requesting("x", "1")), pod)
	if err == nil || err.Error() != "no healthy devices present; cannot allocate unhealthy devices example.com/disk" {
		t.Errorf("a pod without a plugin: got %v", err)
	}
	if got, want := a.variable(pod, 0), "a"; got != want { // its container restarts
		t.Errorf("without its plugin the container has %q, want %q", got, want)
	}
	plugin(t, dir, nil)
	a.counts("4", "4")
}

// After a restart, allocations are restored and plugins register again.
func TestRestart(t *testing.T) {
	dir := t.TempDir()
	a := startAgent(t, dir)
	p, _ := plugin(t, dir, nil)
	a.counts("4", "4")
	pod := podOf("pod", requesting("x", "2"))
	if err := a.admit(pod); err != nil {
		t.Fatal(err)
	}
	a.stop()

	a = startAgent(t, dir)
	if got, want := a.variable(pod, 0), "a b"; got != want {
		t.Errorf("the container has %q, want %q", got, want)
	}
	a.counts("4", "4")
	if err := a.admit(podOf("other", requesting("x", "3")), pod); err == nil {
		t.Error("the devices of a pod that was there before were allocated to another")
	}
	if got, want := len(a.Devices(pod.UID, "x")), 2; got != want {
		t.Errorf("the API of pod resources has %d devices of the container, want %d", got, want)
	}
	if got, want := len(a.Allocatable()), 4; got != want {
		t.Errorf("the API of pod resources has %d devices, want %d", got, want)
	}
	if got, want := strings.Join(p.Calls(), ", "), "Allocate a b"; got != want {
		t.Errorf("calls of the plugin: got %q, want %q", got, want)
	}
}

// A container of a restored pod, which skipped admission, gets its devices when it starts.
func TestLateAllocation(t *testing.T) {
	dir := t.TempDir()
	a := startAgent(t, dir)
	plugin(t, dir, nil)
	a.counts("4", "4")
	if got, want := a.variable(podOf("pod", requesting("x", "2")), 0), "a b"; got != want {
		t.Errorf("the container has %q, want %q", got, want)
	}
}

// A plugin works even if its socket's path exceeds the kernel's limit.
func TestLongPath(t *testing.T) {
	short := t.TempDir()
	dir := filepath.Join(short, strings.Repeat("l", max(1, 90-len(short))))
	if err := os.Mkdir(dir, 0o750); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(dir, filepath.Join(short, "s")); err != nil {
		t.Fatal(err)
	}
	a := startAgent(t, dir)
	plugin(t, filepath.Join(short, "s"), nil)
	a.counts("4", "4")
}

// A checkpoint with a wrong checksum is moved aside and reported.
func TestForeignRecord(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "kubelet_internal_checkpoint")
	if err := os.WriteFile(path, []byte(`{"Data":{"PodDeviceEntries":null},"Checksum":1}`), 0o600); err != nil {
		t.Fatal(err)
	}
	a := startAgent(t, dir)
	if got := a.Problems("n1"); len(got) != 1 || got[0].Code != health.DeviceCheckpointDamaged {
		t.Errorf("got the problems %v, want the damaged checkpoint", got)
	}
	if err := os.Remove(path + ".aside"); err != nil {
		t.Fatal(err)
	}
	if got := a.Problems("n1"); len(got) > 0 {
		t.Errorf("got the problems %v after the remedy", got)
	}
}

// Invalid registrations are rejected with the reason.
func TestInvalidRegistration(t *testing.T) {
	a := startAgent(t, t.TempDir())
	for name, c := range map[string]struct{ resource, version, want string }{
		"a version that is not known":    {disk, "v1alpha1", `the versions ["v1alpha1"] of the device plugin API are not supported: serve one of ["v1beta1"]`},
		"a resource of Kubernetes's own": {"kubernetes.io/disk", "v1beta1", `"kubernetes.io/disk" is not a valid extended resource name, such as example.com/device`},
	} {
		t.Run(name, func(t *testing.T) {
			err := a.Register(t.Context(), c.resource, "/nowhere", []string{c.version})
			if err == nil || err.Error() != c.want {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}
