package nodestatus

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// runtime is the container runtime. Calls have a timeout of their own, and return when their context is done.
type runtime interface {
	Version(ctx context.Context) (*runtimeapi.VersionResponse, error)
	Status(ctx context.Context) (*runtimeapi.StatusResponse, error)
	Images(ctx context.Context) ([]*runtimeapi.Image, error)
	// SetPodCIDR passes the node's comma-separated pod CIDRs to the runtime.
	SetPodCIDR(ctx context.Context, cidrs string) error
}

// addresses is implemented by AddressFinder. Calls may be concurrent.
type addresses interface {
	// Find returns the addresses to report, given the current ones.
	Find(ctx context.Context, have []v1.NodeAddress) ([]v1.NodeAddress, error)
	// Provided returns the value of ProvidedAnnotation, or "".
	Provided() string
}

// machine describes the host. The caller owns the results.
type machine interface {
	Machine() (v1.ResourceList, v1.NodeSystemInfo, error)
}

// nodes is the part of the Node client that the Reporter uses.
type nodes interface {
	Get(ctx context.Context, name string, opts metav1.GetOptions) (*v1.Node, error)
	Create(ctx context.Context, node *v1.Node, opts metav1.CreateOptions) (*v1.Node, error)
	Patch(ctx context.Context, name string, kind types.PatchType, data []byte, opts metav1.PatchOptions, subresources ...string) (*v1.Node, error)
}

// leases is the part of the Lease client, for the namespace kube-node-lease, that the Reporter
// uses.
type leases interface {
	Get(ctx context.Context, name string, opts metav1.GetOptions) (*coordinationv1.Lease, error)
	Create(ctx context.Context, lease *coordinationv1.Lease, opts metav1.CreateOptions) (*coordinationv1.Lease, error)
	Update(ctx context.Context, lease *coordinationv1.Lease, opts metav1.UpdateOptions) (*coordinationv1.Lease, error)
}

// events is the part of record.EventRecorder that the Reporter uses.
type events interface {
	Eventf(object apiruntime.Object, eventType, reason, format string, args ...any)
}

// Registration configures how the Node is created. The zero value creates a Node with only the
// standard labels.
type Registration struct {
	// Never makes the Reporter wait for another party to create the Node (registerNode: false). It
	// then maintains only the platform labels and ProvidedAnnotation.
	Never bool
	// Once leaves the Node deleted if it is deleted while the Reporter runs. A new Node would lack
	// the cordon and the taints of the deleted one, and would attract pods to a host that is being
	// retired.
	Once bool
	// Labels are added to the hostname, OS and architecture labels. An existing Node gets only
	// those that ReconciledLabels selects.
	Labels map[string]string
	Taints []v1.Taint // set only at creation
	// ProviderID identifies the host to its cloud provider, as kind://…. It is set only at
	// creation.
	ProviderID string
	// ExternalCloud taints a new Node until the cloud controller has initialized it.
	ExternalCloud bool
}

// A Check is a kubelet component that the node's readiness depends on.
type Check struct {
	Name string       // "PLEG" yields `PLEG is not healthy: …`; if empty, only the error is shown
	Err  func() error // nil if healthy; called from one goroutine, must not block
}

// Config configures a Reporter. Fields without a default are required.
type Config struct {
	// State receives what the Reporter learns. No other Reporter may use it. Default: a new one.
	State *State

	Node    string // the Node's name
	Nodes   nodes
	Leases  leases
	Runtime runtime
	Machine machine
	Events  events
	Log     *slog.Logger

	// AwaitReconnect, if not nil, returns true when the connection to the runtime is lost or restored, and
	// false when its context is done. The runtime may then have another version.
	AwaitReconnect func(context.Context) bool

	// Watch, if not nil, follows the Node. The Reporter periodically compares the Node with the status
	// that it should have. Without Watch, each such comparison costs a request.
	Watch listwatch.Client[*v1.NodeList]

	// LeaseReaders and NodeReaders, if not nil, know the clients that read the Lease and the Node. A
	// renewal, or the report of an unchanged status, is then skipped until a client would see it.
	LeaseReaders, NodeReaders *notify.Readers

	// Version returns the Kubernetes version to report as kubeletVersion. It is called at each
	// comparison, on Run's goroutine, and needs a timeout of its own.
	Version func(context.Context) string

	Hostname  string // value of the hostname label; default: Node
	Addresses addresses
	// KubeletPort is the port of the kubelet's HTTPS API.
	KubeletPort int

	Registration Registration
	// Local maintains the Node only in State, for a kubelet without an API server. The Node is never
	// registered, and Nodes and Leases are not used.
	Local bool
	// PodCIDR is passed to the runtime while the Node has no pod CIDRs. Default: none.
	PodCIDR string

	MaxPods     int64           // default: 110
	PodsPerCore int64           // lowers MaxPods on a host with few CPUs; default: no limit
	Reserved    v1.ResourceList // subtracted from allocatable, in addition to EvictionReserve; default: none
	MaxImages   *int            // number of images to report, largest first; negative means all; default: 50
	Features    []string        // declared features, sorted; default: none
	Checks      []Check         // default: none

	// Devices returns the device plugins' resources, and the names of removed ones. It must not
	// block. Default: none.
	Devices func() (capacity, allocatable v1.ResourceList, removed []string)

	// Pressure returns which of MemoryPressure, DiskPressure and PIDPressure apply. It must not
	// block. Default: none.
	Pressure func() []v1.NodeConditionType
	// EvictionReserve returns the part of capacity that is not allocatable because of eviction
	// thresholds. Default: none.
	EvictionReserve func(capacity v1.ResourceList) v1.ResourceList
	// VolumesInUse returns, sorted, the volumes that must not be detached. It must not block.
	// While known is false, the Node keeps its list.
	// Default: none.
	VolumesInUse func() (_ []v1.UniqueVolumeName, known bool)
	// PressureTaints returns the conditions for which the Reporter taints the Node. It must not
	// block. Set it only where no node lifecycle controller taints the Node. Default: no taints.
	PressureTaints func() []v1.NodeConditionType

	// PollPeriod is the interval between polls of the runtime. Default: 5s.
	PollPeriod time.Duration
	// StartPeriod replaces PollPeriod until the node is ready. Default: 200ms.
	StartPeriod time.Duration
	// CallTimeout bounds one request to the API, and the wait for the runtime's status or the first
	// address. Default: 10s.
	CallTimeout time.Duration
	// StatusFrequency is the interval between comparisons with the API's Node. Default: 10s.
	StatusFrequency time.Duration
	// ReportFrequency is the interval between reports of an unchanged status. Default: 5m.
	ReportFrequency time.Duration
	// LeaseDuration is the duration of the Lease, which is renewed every quarter of it. Default: 40s.
	LeaseDuration time.Duration
}

func (c Config) withDefaults() Config {
	c.PollPeriod = cmp.Or(c.PollPeriod, 5*time.Second)
	c.StartPeriod = cmp.Or(c.StartPeriod, 200*time.Millisecond)
	c.CallTimeout = cmp.Or(c.CallTimeout, 10*time.Second)
	c.StatusFrequency = cmp.Or(c.StatusFrequency, 10*time.Second)
	c.ReportFrequency = cmp.Or(c.ReportFrequency, 5*time.Minute)
	c.LeaseDuration = cmp.Or(c.LeaseDuration, 40*time.Second)
	c.MaxPods = cmp.Or(c.MaxPods, 110)
	c.MaxImages = cmp.Or(c.MaxImages, new(50))
	c.Hostname = cmp.Or(c.Hostname, c.Node)
	if c.State == nil {
		c.State = NewState()
	}

	if c.Pressure == nil {
		c.Pressure = func() []v1.NodeConditionType { return nil }
	}
	if c.VolumesInUse == nil {
		c.VolumesInUse = func() ([]v1.UniqueVolumeName, bool) { return nil, true }
	}
	if c.Devices == nil {
		c.Devices = func() (capacity, allocatable v1.ResourceList, removed []string) { return nil, nil, nil }
	}
	if c.EvictionReserve == nil {
		c.EvictionReserve = func(v1.ResourceList) v1.ResourceList { return nil }
	}
	return c
}

// boundedNodes gives each request a timeout of its own, which the other steps of a report cannot use up.
type boundedNodes struct {
	client  nodes
	timeout time.Duration
}

func (n boundedNodes) Get(ctx context.Context, name string, opts metav1.GetOptions) (*v1.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, n.timeout)
	defer cancel()
	return n.client.Get(ctx, name, opts)
}

func (n boundedNodes) Create(ctx context.Context, node *v1.Node, opts metav1.CreateOptions) (*v1.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, n.timeout)
	defer cancel()
	return n.client.Create(ctx, node, opts)
}

func (n boundedNodes) Patch(ctx context.Context, name string, kind types.PatchType, data []byte, opts metav1.PatchOptions, subresources ...string) (*v1.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, n.timeout)
	defer cancel()
	return n.client.Patch(ctx, name, kind, data, opts, subresources...)
}
