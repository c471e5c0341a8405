package nodestatus

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/apimachinery/pkg/watch"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var errDown = errors.New("connection refused")

// fakeAPI holds one Node and one Lease as an API server would.
type fakeAPI struct {
	mu   sync.Mutex
	down bool
	// mayNotCreate rejects the creation of nodes.
	mayNotCreate bool
	// readOnly rejects every write, as a webhook whose pod is down does.
	readOnly bool

	// dropsFeatures discards status.declaredFeatures, as an API server before 1.36 does.
	dropsFeatures bool

	watch   *watch.RaceFreeFakeWatcher // the open watch of the Node, if any
	node    *v1.Node
	lease   *coordinationv1.Lease
	calls   map[string]int // by verb and kind
	events  []string
	serial  int
	version int
}

func (f *fakeAPI) enter(call string) (func(), error) {
	f.mu.Lock()
	if f.calls == nil {
		f.calls = map[string]int{}
	}
	f.calls[call]++
	if f.down {
		f.mu.Unlock()
		return nil, errDown
	}
	if f.readOnly && !strings.HasPrefix(call, "get ") {
		f.mu.Unlock()
		return nil, apierrors.NewInternalError(errors.New("failed calling webhook"))
	}
	return f.mu.Unlock, nil
}

func (f *fakeAPI) Get(_ context.Context, name string, _ metav1.GetOptions) (*v1.Node, error) {
	leave, err := f.enter("get node")
	if err != nil {
		return nil, err
	}
	defer leave()
	if f.node == nil {
		return nil, apierrors.NewNotFound(schema.GroupResource{Resource: "nodes"}, name)
	}
	return f.node.DeepCopy(), nil
}

func (f *fakeAPI) Create(_ context.Context, node *v1.Node, _ metav1.CreateOptions) (*v1.Node, error) {
	leave, err := f.enter("create node")
	if err != nil {
		return nil, err
	}
	defer leave()
	if f.mayNotCreate {
		return nil, apierrors.NewForbidden(schema.GroupResource{Resource: "nodes"}, node.Name, errors.New("not yours"))
	}
	if f.node != nil {
		return nil, apierrors.NewAlreadyExists(schema.GroupResource{Resource: "nodes"}, node.Name)
	}
	f.serial++
	f.node = node.DeepCopy()
	f.node.UID = types.UID(fmt.Sprintf("node-%d", f.serial))
	f.publishLocked()
	return f.node.DeepCopy(), nil
}

func (f *fakeAPI) Patch(ctx context.Context, name string, kind types.PatchType, data []byte, _ metav1.PatchOptions, subresources ...string) (*v1.Node, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	call := "patch node"
	if len(subresources) > 0 {
		call += " " + subresources[0]
	}
	leave, err := f.enter(call)
	if err != nil {
		return nil, err
	}
	defer leave()
	if f.node == nil {
		return nil, apierrors.NewNotFound(schema.GroupResource{Resource: "nodes"}, name)
	}
	if kind != types.StrategicMergePatchType {
		return nil, apierrors.NewBadRequest("want a strategic merge patch")
	}
	before, err := json.Marshal(f.node)
	if err != nil {
		return nil, err
	}
	after, err := strategicpatch.StrategicMergePatch(before, data, v1.Node{})
	if err != nil {
		return nil, err
	}
	next := &v1.Node{}
	if err := json.Unmarshal(after, next); err != nil {
		return nil, err
	}
	if next.UID != f.node.UID {
		return nil, apierrors.NewConflict(schema.GroupResource{Resource: "nodes"}, name, errors.New("uid"))
	}
	if f.dropsFeatures {
		next.Status.DeclaredFeatures = nil
	}
	f.node = next
	f.publishLocked()
	return next.DeepCopy(), nil
}

// publishLocked gives the Node a new resource version, and sends it to the watch.
func (f *fakeAPI) publishLocked() {
	f.version++
	f.node.ResourceVersion = strconv.Itoa(f.version)
	if f.watch != nil {
		f.watch.Modify(f.node.DeepCopy())
	}
}

func (f *fakeAPI) List(context.Context, metav1.ListOptions) (*v1.NodeList, error) {
	return nil, errors.New("this server only streams lists")
}

// Watch starts with the current Node, whichever version the client has.
func (f *fakeAPI) Watch(_ context.Context, options metav1.ListOptions) (watch.Interface, error) {
	leave, err := f.enter("watch " + options.FieldSelector)
	if err != nil {
		return nil, err
	}
	defer leave()
	f.watch = watch.NewRaceFreeFake()
	if f.node != nil {
		f.watch.Add(f.node.DeepCopy())
	}
	f.watch.Action(watch.Bookmark, &v1.Node{ObjectMeta: metav1.ObjectMeta{
		ResourceVersion: strconv.Itoa(f.version),
		Annotations:     map[string]string{metav1.InitialEventsAnnotationKey: "true"},
	}})
	return f.watch, nil
}

func (f *fakeAPI) Eventf(_ apiruntime.Object, _, reason, _ string, _ ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.events = append(f.events, reason)
}

// set changes the API's state from outside.
func (f *fakeAPI) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fakeAPI) current() *v1.Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.node.DeepCopy()
}

func (f *fakeAPI) count(call string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.calls[call]
}

func (f *fakeAPI) recorded() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return strings.Join(f.events, " ")
}

// fakeLeases is the Lease side of the same API.
type fakeLeases struct{ *fakeAPI }

func (f fakeLeases) Get(_ context.Context, name string, _ metav1.GetOptions) (*coordinationv1.Lease, error) {
	leave, err := f.enter("get lease")
	if err != nil {
		return nil, err
	}
	defer leave()
	if f.lease == nil {
		return nil, apierrors.NewNotFound(schema.GroupResource{Resource: "leases"}, name)
	}
	return f.lease.DeepCopy(), nil
}

func (f fakeLeases) Create(_ context.Context, lease *coordinationv1.Lease, _ metav1.CreateOptions) (*coordinationv1.Lease, error) {
	leave, err := f.enter("create lease")
	if err != nil {
		return nil, err
	}
	defer leave()
	f.lease = lease.DeepCopy()
	return lease, nil
}

func (f fakeLeases) Update(_ context.Context, lease *coordinationv1.Lease, _ metav1.UpdateOptions) (*coordinationv1.Lease, error) {
	leave, err := f.enter("update lease")
	if err != nil {
		return nil, err
	}
	defer leave()
	if f.lease == nil {
		return nil, apierrors.NewNotFound(schema.GroupResource{Resource: "leases"}, lease.Name)
	}
	f.lease = lease.DeepCopy()
	return lease, nil
}

// fakeRuntime returns canned responses.
type fakeRuntime struct {
	mu      sync.Mutex
	err     error
	hang    bool
	network bool
	images  []*runtimeapi.Image
	cidrs   []string // as received
}

func (f *fakeRuntime) Images(context.Context) ([]*runtimeapi.Image, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.images, f.err
}

func (f *fakeRuntime) SetPodCIDR(_ context.Context, cidrs string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cidrs = append(f.cidrs, cidrs)
	return f.err
}

func (f *fakeRuntime) recorded() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.cidrs)
}

func (f *fakeRuntime) set(err error, hang, network bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err, f.hang, f.network = err, hang, network
}

func (f *fakeRuntime) Version(context.Context) (*runtimeapi.VersionResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return &runtimeapi.VersionResponse{RuntimeName: "containerd", RuntimeVersion: "v2.2.1"}, f.err
}

func (f *fakeRuntime) Status(ctx context.Context) (*runtimeapi.StatusResponse, error) {
	f.mu.Lock()
	err, hang, network := f.err, f.hang, f.network
	f.mu.Unlock()
	if hang {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if err != nil {
		return nil, err
	}
	return &runtimeapi.StatusResponse{
		Status: &runtimeapi.RuntimeStatus{Conditions: []*runtimeapi.RuntimeCondition{
			{Type: runtimeapi.RuntimeReady, Status: true},
			{Type: runtimeapi.NetworkReady, Status: network, Reason: "NetworkPluginNotReady", Message: "no cni"},
		}},
		RuntimeHandlers: []*runtimeapi.RuntimeHandler{{Name: "runc", Features: &runtimeapi.RuntimeHandlerFeatures{RecursiveReadOnlyMounts: true}}},
	}, nil
}

// fakeMachine is a host that can come under pressure.
type fakeMachine struct {
	mu   sync.Mutex
	low  []v1.NodeConditionType
	boot string // default: b
	err  error
}

func (f *fakeMachine) set(boot string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.boot, f.err = boot, err
}

func (f *fakeMachine) Machine() (v1.ResourceList, v1.NodeSystemInfo, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err != nil {
		return nil, v1.NodeSystemInfo{}, f.err
	}
	return v1.ResourceList{
		v1.ResourceCPU:              resource.MustParse("2"),
		v1.ResourceMemory:           resource.MustParse("1Gi"),
		v1.ResourceEphemeralStorage: resource.MustParse("1000"),
	}, v1.NodeSystemInfo{KernelVersion: "6.1", BootID: cmp.Or(f.boot, "b")}, nil
}

func (f *fakeMachine) pressure() []v1.NodeConditionType {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.low
}

func (f *fakeMachine) setPressure(low ...v1.NodeConditionType) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.low = low
}

// withheld reserves 100 MiB of memory and a tenth of the disk.
func withheld(capacity v1.ResourceList) v1.ResourceList {
	return v1.ResourceList{
		v1.ResourceMemory:           resource.MustParse("100Mi"),
		v1.ResourceEphemeralStorage: *resource.NewQuantity(capacity.StorageEphemeral().Value()/10, resource.BinarySI),
	}
}

// rig is a Reporter with fake dependencies.
type rig struct {
	api     *fakeAPI
	runtime *fakeRuntime
	machine *fakeMachine
	cfg     Config
	jitter  func() float64
}

func newRig() *rig {
	api := &fakeAPI{}
	r := &rig{api: api, runtime: &fakeRuntime{network: true}, machine: &fakeMachine{}, jitter: func() float64 { return 0.5 }}
	r.cfg = Config{
		Node: "n1", Nodes: api, Leases: fakeLeases{api}, Runtime: r.runtime, Machine: r.machine, Events: api,
		Log: slog.New(slog.DiscardHandler), Addresses: FixedAddresses("n1", nil, netip.MustParseAddr("10.0.0.1")),
		KubeletPort: 10250, Version: func(context.Context) string { return "v1.37.2" }, Pressure: r.machine.pressure, EvictionReserve: withheld,
	}
	return r
}

// start runs the reporter until the test ends.
func (r *rig) start(t *testing.T) *Reporter {
	reporter := New(r.cfg)
	reporter.jitter = r.jitter
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := reporter.Run(ctx); err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("Run: %v", err)
		}
	})
	t.Cleanup(func() { cancel(); wg.Wait() })
	return reporter
}

// after lets fake time pass.
func after(d time.Duration) { time.Sleep(d) }
