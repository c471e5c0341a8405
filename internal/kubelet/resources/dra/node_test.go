package dra

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/dynamic-resource-allocation/kubeletplugin"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi/kubeapitest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/pluginregistry"
	"github.com/holdfast-dev/holdfast/test/fakes/dradriver"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	gpus = "gpu.example.com"
	nics = "nic.example.com"
)

// A node is a Manager with the real plugin registry, and an API that holds its claims.
type node struct {
	*Manager
	t         *testing.T
	dir       string
	api       *fake.Clientset
	registry  *prometheus.Registry
	wipeDelay time.Duration
	stop      func()

	podsMu  sync.Mutex // guards the fields below
	removed sets.Set[types.UID]
	changed sets.Set[types.UID]
}

// newNode returns a node that has not been started.
func newNode(t *testing.T) *node {
	t.Helper()
	dir, err := os.MkdirTemp("", "dra") //nolint:usetesting // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	n := &node{
		t: t, dir: dir, api: fake.NewClientset(), wipeDelay: time.Hour, stop: func() {},
		removed: sets.New[types.UID](), changed: sets.New[types.UID](),
	}
	t.Cleanup(func() {
		n.stop()
		n.must(os.RemoveAll(dir))
	})
	return n
}

func startNode(t *testing.T) *node {
	t.Helper()
	n := newNode(t)
	n.restart()
	return n
}

// restart replaces the Manager by one that knows only the checkpoint.
func (n *node) restart() {
	n.t.Helper()
	n.stop()
	registered := make(chan struct{})
	close(registered)
	client, log := kubeapitest.Client(n.api), slog.New(slog.NewTextHandler(n.t.Output(), nil))
	n.registry = prometheus.NewRegistry()
	m, err := New(Config{
		Dir: n.dir, Node: "n1", Claims: client.ResourceClaims, Slices: client.ResourceSlices, Registered: registered,
		InUse: func(uid types.UID) bool {
			n.podsMu.Lock()
			defer n.podsMu.Unlock()
			return !n.removed.Has(uid)
		},
		Changed: func(uid types.UID) {
			n.podsMu.Lock()
			defer n.podsMu.Unlock()
			n.changed.Insert(uid)
		},
		Metrics: n.registry, Log: log, WipeDelay: n.wipeDelay,
	})
	n.must(err)
	registry := pluginregistry.New(pluginregistry.Config{
		Dir: filepath.Join(n.dir, "plugins_registry"), Handlers: map[string]pluginregistry.Handler{PluginType: handler{m}}, Log: log,
	})
	ctx, cancel := context.WithCancel(context.WithoutCancel(n.t.Context()))
	done := make(chan error)
	go func() { done <- m.Run(ctx, registry.Run) }()
	n.Manager = m
	n.stop = sync.OnceFunc(func() {
		cancel()
		n.must(<-done)
	})
}

type handler struct{ m *Manager }

func (h handler) Register(ctx context.Context, p pluginregistry.Plugin) error {
	return h.m.Register(ctx, p.Name, p.Endpoint, p.Versions)
}

func (h handler) Deregister(p pluginregistry.Plugin) { h.m.Deregister(p.Name, p.Endpoint) }

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// awaitChanged waits for a sync request for the pod, and consumes it.
func (n *node) awaitChanged(pod *v1.Pod) {
	n.t.Helper()
	testkit.Until(n.t, "a sync of "+pod.Name+" is requested", func() bool {
		n.podsMu.Lock()
		defer n.podsMu.Unlock()
		defer n.changed.Delete(pod.UID)
		return n.changed.Has(pod.UID)
	})
}

func (n *node) connected(driver string) (count int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.mu.plugins[driver] {
		if p.connected {
			count++
		}
	}
	return count
}

func (n *node) awaitConnected(driver string, count int) {
	n.t.Helper()
	testkit.Until(n.t, fmt.Sprintf("%d plugins of %s are connected", count, driver), func() bool { return n.connected(driver) == count })
}

func (n *node) startDriver(name string, options ...kubeletplugin.Option) *dradriver.Driver {
	return dradriver.Start(n.t, dradriver.Config{
		Name: name, Node: "n1", Client: n.api, KubeletDir: n.dir, CDIDir: filepath.Join(n.dir, "cdi"), Options: options,
	})
}

// driver starts a plugin and waits until it is connected.
func (n *node) driver(name string, options ...kubeletplugin.Option) *dradriver.Driver {
	n.t.Helper()
	before := n.connected(name)
	d := n.startDriver(name, options...)
	n.awaitConnected(name, before+1)
	return d
}

// newPod returns a pod whose one container uses the named claims.
func newPod(name string, claims ...string) *v1.Pod {
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name)},
		Spec:       v1.PodSpec{Containers: []v1.Container{{Name: "main"}}},
	}
	for _, claim := range claims {
		pod.Spec.ResourceClaims = append(pod.Spec.ResourceClaims, v1.PodResourceClaim{Name: "my-" + claim, ResourceClaimName: &claim})
		pod.Spec.Containers[0].Resources.Claims = append(pod.Spec.Containers[0].Resources.Claims, v1.ResourceClaim{Name: "my-" + claim})
	}
	return pod
}

// newClaimObject returns a claim that is reserved for pods. It has one device of each driver: dev-0
// for request r0, and so on.
func newClaimObject(name string, drivers []string, pods ...*v1.Pod) *resourcev1.ResourceClaim {
	c := &resourcev1.ResourceClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name + "-uid")},
		Status:     resourcev1.ResourceClaimStatus{Allocation: new(resourcev1.AllocationResult)},
	}
	for i, driver := range drivers {
		c.Status.Allocation.Devices.Results = append(c.Status.Allocation.Devices.Results, resourcev1.DeviceRequestAllocationResult{
			Request: fmt.Sprint("r", i), Driver: driver, Pool: "n1", Device: fmt.Sprint("dev-", i),
		})
	}
	for _, pod := range pods {
		c.Status.ReservedFor = append(c.Status.ReservedFor, resourcev1.ResourceClaimConsumerReference{Resource: "pods", Name: pod.Name, UID: pod.UID})
	}
	return c
}

// claim creates a claim; see newClaimObject.
func (n *node) claim(name string, drivers []string, pods ...*v1.Pod) {
	n.t.Helper()
	n.must(n.api.Tracker().Add(newClaimObject(name, drivers, pods...)))
}

func (n *node) wantPrepared(d *dradriver.Driver, want ...string) {
	n.t.Helper()
	if got := d.Prepared(); !slices.Equal(got, want) {
		n.t.Errorf("prepared claims: got %q, want %q", got, want)
	}
}

func (n *node) wantDevices(pod *v1.Pod, want ...string) {
	n.t.Helper()
	devices, err := n.CDIDevices(n.t.Context(), pod, &pod.Spec.Containers[0])
	n.must(err)
	var got []string
	for _, d := range devices {
		got = append(got, d.GetName())
	}
	if !slices.Equal(got, want) {
		n.t.Errorf("CDI devices of %s: got %q, want %q", pod.Name, got, want)
	}
}

// wiped returns the field selectors with which ResourceSlices were deleted.
func (n *node) wiped() []string {
	var selectors []string
	for _, action := range n.api.Actions() {
		if deletion, ok := action.(clienttesting.DeleteCollectionAction); ok && action.GetVerb() == "delete-collection" {
			selectors = append(selectors, deletion.GetListRestrictions().Fields.String())
		}
	}
	return selectors
}

// failWrites makes every save of the checkpoint fail, as on a full disk, until restore is called.
func (n *node) failWrites() (restore func()) {
	path := n.checkpoint.path
	n.checkpoint.path = filepath.Join(os.DevNull, checkpointFile)
	return func() { n.checkpoint.path = path }
}
