package controlplane

import (
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// waitTimeout bounds every wait. It is not a performance assertion: it only keeps a broken control
// plane from hanging the run.
const waitTimeout = 3 * time.Minute

// A Test is a Cluster that is bound to a test, which any error fails.
type Test struct {
	*Cluster
	t testing.TB
}

// Start runs a control plane until t ends, and returns once it is ready. It calls testenv.Need for
// "controlplane". cfg.Dir and cfg.Program are optional; without a Dir, the data is removed when t
// ends.
func Start(t testing.TB, cfg Config) *Test {
	t.Helper()
	cfg.Program = testenv.ControlPlane(t)
	if cfg.Dir == "" {
		dir, err := os.MkdirTemp("", "controlplane-") //nolint:usetesting // t.TempDir's path may be too long for a socket
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := os.RemoveAll(dir); err != nil {
				t.Error(err)
			}
		})
		cfg.Dir = dir
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context())) // cancelled in cleanup order
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("control plane: %v", err)
		}
		if t.Failed() {
			for _, name := range components {
				t.Logf("end of the log of %s:\n%s", name, c.Tail(name))
			}
		}
	})
	select {
	case <-c.Ready():
	case err := <-done:
		done <- nil
		t.Fatalf("control plane: %v", err)
	case <-time.After(waitTimeout):
		t.Fatalf("the control plane is not ready after %v", waitTimeout)
	}
	return &Test{c, t}
}

// In returns a copy of c that reports errors to the subtest t.
func (c *Test) In(t testing.TB) *Test { return &Test{c.Cluster, t} }

// Clientset returns the client of a kubeconfig file of this cluster.
func (c *Test) Clientset(kubeconfig string) kubernetes.Interface {
	c.t.Helper()
	cfg, err := c.Config(kubeconfig)
	if err != nil {
		c.t.Fatal(err)
	}
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	return client
}

// Admin returns the client of an administrator.
func (c *Test) Admin() kubernetes.Interface {
	c.t.Helper()
	return c.Clientset(c.Kubeconfig())
}

// Stop stops components in reverse argument order, simulating an outage in which connections to the
// API server are refused.
func (c *Test) Stop(names ...Component) {
	c.t.Helper()
	for i := range names {
		c.must(c.StopComponent(names[len(names)-1-i]))
	}
}

// Kill kills components, simulating a crash.
func (c *Test) Kill(names ...Component) {
	c.t.Helper()
	for _, name := range names {
		c.must(c.KillComponent(name))
	}
}

// Resume starts components that were stopped or killed, on the same data, and
// waits until they are healthy.
func (c *Test) Resume(names ...Component) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	for _, name := range names {
		c.must(c.StartComponent(ctx, name))
	}
}

// Freeze suspends components: they accept connections but never respond.
func (c *Test) Freeze(names ...Component) {
	c.t.Helper()
	for _, name := range names {
		c.must(c.FreezeComponent(name))
	}
}

// Thaw resumes frozen components.
func (c *Test) Thaw(names ...Component) {
	c.t.Helper()
	for _, name := range names {
		c.must(c.ThawComponent(name))
	}
}

func (c *Test) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// NodeKubeconfig returns the path of a kubeconfig with a certificate for system:node:NAME, like
// that of a joined node.
func (c *Test) NodeKubeconfig(name string) string {
	c.t.Helper()
	file, err := c.Client("node-"+name, "system:node:"+name, user.NodesGroup)
	c.must(err)
	return file
}

// Node creates a ready Node that has capacity for pods but no kubelet, and returns the path of a
// kubeconfig with which a test can act as its kubelet. The node controller marks the Node unknown
// after its grace period (about 40 s), unless the test renews a Lease in kube-node-lease.
func (c *Test) Node(name string) (kubeconfig string) {
	c.t.Helper()
	kubeconfig = c.NodeKubeconfig(name)
	nodes := c.Clientset(kubeconfig).CoreV1().Nodes()
	ctx := c.t.Context()
	_, err := nodes.Create(ctx, &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}},
	}, metav1.CreateOptions{})
	c.must(err)
	now := metav1.Now()
	capacity := corev1.ResourceList{
		corev1.ResourceCPU:    resource.MustParse("4"),
		corev1.ResourceMemory: resource.MustParse("4Gi"),
		corev1.ResourcePods:   resource.MustParse("110"),
	}
	status, err := json.Marshal(map[string]any{"status": corev1.NodeStatus{
		Capacity: capacity, Allocatable: capacity,
		Conditions: []corev1.NodeCondition{{
			Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "KubeletReady",
			Message: "played by a test", LastHeartbeatTime: now, LastTransitionTime: now,
		}},
	}})
	c.must(err)
	// Use a patch, since a controller may update the Node concurrently.
	_, err = nodes.PatchStatus(ctx, name, status)
	c.must(err)
	return kubeconfig
}

// Eventually polls ok until it returns true. On timeout it fails the test with the description what
// and the last error from ok.
func (c *Test) Eventually(what string, ok func(context.Context) (bool, error)) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	ticker := time.NewTicker(healthInterval)
	defer ticker.Stop()
	var last error
	for {
		done, err := ok(ctx)
		if done {
			return
		}
		if ctx.Err() == nil || last == nil { // an attempt that the timeout interrupts explains nothing
			last = err
		}
		select {
		case <-ctx.Done():
			c.t.Fatalf("%s: not after %v; last error: %v", what, waitTimeout, last)
		case <-ticker.C:
		}
	}
}
