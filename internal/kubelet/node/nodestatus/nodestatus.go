// Package nodestatus registers the Node, reports its status and renews its Lease.
//
// The [Reporter] reads the runtime's status, the host's capacity and the node's pressure
// conditions, and writes one Node and one Lease. One goroutine polls and reports while another
// renews the Lease, so a hung runtime makes the node NotReady but never makes it appear dead. A third
// goroutine watches the Node if Config.Watch is set. The accessors are safe for concurrent use.
//
//	start ─► poll the runtime ─► register ─► report Ready=False ─► … ─► Ready
//	         ▲ every 0.2s until ready, then every 5s
//	report: on every change, and every 5 minutes
package nodestatus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// runtime is the container runtime. Calls return when their context is done.
type runtime interface {
	Version(ctx context.Context) (*runtimeapi.VersionResponse, error)
	Status(ctx context.Context) (*runtimeapi.StatusResponse, error)
	Images(ctx context.Context) ([]*runtimeapi.Image, error)
	// SetPodCIDR passes the node's comma-separated pod CIDRs to the runtime.
	SetPodCIDR(ctx context.Context, cidrs string) error
}

// addresses is implemented by AddressFinder.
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
	// Never makes the Reporter wait for another party to create the Node, and leave its labels and
	// annotations unchanged (registerNode: false).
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

	// Watch, if not nil, follows the Node. The Reporter periodically compares the Node with the status
	// that it should have. Without Watch, each such comparison costs a request.
	Watch listwatch.Client[*v1.NodeList]

	// LeaseReaders and NodeReaders, if not nil, know the clients that read the Lease and the Node. A
	// renewal, or the report of an unchanged status, is then skipped until a client would see it.
	LeaseReaders, NodeReaders *notify.Readers

	// Version returns the Kubernetes version to report as kubeletVersion. It is called at each
	// comparison, on Run's goroutine.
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
	// Default: none.
	VolumesInUse func() []v1.UniqueVolumeName
	// PressureTaints returns the conditions for which the Reporter taints the Node. It must not
	// block. Set it only where no node lifecycle controller taints the Node. Default: no taints.
	PressureTaints func() []v1.NodeConditionType

	// PollPeriod is the interval between polls of the runtime. Default: 5s.
	PollPeriod time.Duration
	// StartPeriod replaces PollPeriod until the node is ready. Default: 200ms.
	StartPeriod time.Duration
	// CallTimeout bounds one call to the runtime or the API. Default: 10s.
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
		c.VolumesInUse = func() []v1.UniqueVolumeName { return nil }
	}
	if c.Devices == nil {
		c.Devices = func() (capacity, allocatable v1.ResourceList, removed []string) { return nil, nil, nil }
	}
	if c.EvictionReserve == nil {
		c.EvictionReserve = func(v1.ResourceList) v1.ResourceList { return nil }
	}
	return c
}

// A Reporter updates one Node, and publishes what it learns in its State.
type Reporter struct {
	*State

	cfg    Config
	log    *slog.Logger
	jitter func() float64 // returns a value in [0, 1)

	watched watchedNode
	deleted atomic.Bool // the Node was deleted, and is not registered again

	// The fields below are owned by Run's goroutine.
	lastWrite      statusWrite
	failures       int           // consecutive reports that have failed
	retryAt        time.Time     // the end of the backoff after those failures
	reportedAt     time.Time     // when the status was last written
	reportJitter   time.Duration // jitter added to ReportFrequency for the next report
	lastErr        string        // last report error; only changes are logged
	lastPartialErr string        // last error that left the status incomplete
	lastCIDRErr    string        // last error from SetPodCIDR
	images         []v1.ContainerImage
	imagesAt       time.Time // when images was fetched
	podCIDRs       string    // as last passed to the runtime
	unschedulable  bool      // as last announced by an event
	rebootReported bool
	adopted        bool // the Node already existed, and its labels have yet to be corrected
}

// New returns a Reporter. It does nothing until Run is called.
func New(cfg Config) *Reporter {
	cfg = cfg.withDefaults()
	return &Reporter{State: cfg.State, cfg: cfg, log: cfg.Log.With("node", cfg.Node), jitter: rand.Float64}
}

// Run registers the node, then reports its status and renews its Lease until ctx is done. It
// deletes neither object, because pods outlive the kubelet.
func (r *Reporter) Run(ctx context.Context) error {
	r.cfg.Events.Eventf(r.reference(), v1.EventTypeNormal, "Starting", "Starting kubelet.")
	r.pollRuntime(ctx)
	if r.cfg.Local {
		r.reportLoop(ctx)
		return nil
	}
	if err := r.register(ctx); err != nil {
		return err
	}
	close(r.registered)

	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { r.renew(ctx) })
	if r.cfg.Watch != nil {
		wg.Go(func() { r.watch(ctx) })
	}
	r.reportLoop(ctx)
	return nil
}

func (r *Reporter) reportLoop(ctx context.Context) {
	wasReady := r.report(ctx)
	comparedAt := time.Now()
	for {
		period := r.cfg.PollPeriod
		if !wasReady {
			period = r.cfg.StartPeriod
		}
		timer := time.NewTimer(notify.UntilTick(period))
		triggered := false
		readerWaiting := false
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-r.trigger:
			timer.Stop()
			triggered = true
		case <-r.cfg.NodeReaders.Waiting():
			timer.Stop()
			readerWaiting = true
		case <-timer.C:
		}
		changed := r.pollRuntime(ctx) || r.readinessDiffers()
		// A change of readiness is reported at once, unless a failed report is still backing off.
		urgent := changed && !time.Now().Before(r.retryAt)
		// The margin keeps a late tick from postponing the comparison by a whole period.
		periodic := time.Since(comparedAt) > r.cfg.StatusFrequency-period/2
		if triggered || readerWaiting || urgent || periodic {
			if r.report(ctx) {
				wasReady = true // from now on the slower period applies
			}
			comparedAt = time.Now()
		}
		if readerWaiting {
			r.cfg.NodeReaders.Updated() // even if the report has failed
		}
	}
}

// readinessDiffers reports whether the node's readiness differs from the last report.
func (r *Reporter) readinessDiffers() bool {
	node := r.Node()
	return node == nil || isReady(node) != (r.notReady(nil) == nil)
}

// report updates the Node's status and returns whether the node is ready.
func (r *Reporter) report(ctx context.Context) bool {
	refreshing, completeRefresh := r.beginRefresh()
	if refreshing {
		r.watched.distrust()
	}
	ready, err := r.tryReport(ctx)
	if ctx.Err() != nil {
		return false
	}

	completeRefresh()
	r.scheduleRetry(err)
	if text := textOf(err); text != r.lastErr {
		r.lastErr = text
		if err != nil {
			r.log.Warn("cannot report node status; will retry", "err", err)
		} else {
			r.log.Info("node status reporting recovered")
		}
	}
	if ready {
		select {
		case <-r.ready:
		default:
			close(r.ready)
		}
	}
	return ready
}

// scheduleRetry records the outcome of a report. A change that the API does not accept would
// otherwise be sent again at every poll of the runtime.
func (r *Reporter) scheduleRetry(err error) {
	if err == nil {
		r.failures = 0
		r.retryAt = time.Time{}
		return
	}
	r.failures++
	r.retryAt = time.Now().Add(retry.JitteredBackoff(r.failures, r.cfg.StartPeriod, 2*r.cfg.StatusFrequency))
}

func (r *Reporter) tryReport(ctx context.Context) (bool, error) {
	callCtx, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
	defer cancel()
	if r.cfg.Local {
		return r.reportLocally(callCtx), nil
	}

	node, err := r.getNode(callCtx)
	if apierrors.IsNotFound(err) {
		return false, r.handleDeletion(callCtx)
	}
	if err != nil {
		return false, fmt.Errorf("get node: %w", err)
	}
	if r.deleted.Swap(false) {
		r.adopted = true // another client has created the Node again
	}

	r.syncPodCIDR(callCtx, node)
	ready, err := r.write(callCtx, node)
	// A conflict is no lasting problem: the next report reads the concurrent change.
	if !apierrors.IsConflict(err) {
		r.setWriteErr(err)
	}
	if err != nil {
		r.watched.distrust()
		// The API responds but rejects writes. That does not prevent the node from running pods.
		r.setNode(r.withCurrentResources(node))
		return r.notReady(nil) == nil, err
	}
	return ready, nil
}

// write updates the metadata, taints and status of node in the API, and returns whether it is ready.
func (r *Reporter) write(ctx context.Context, node *v1.Node) (ready bool, err error) {
	node, err = r.reconcileMetadata(ctx, node)
	if err != nil {
		return false, err
	}
	node, err = r.reconcileTaints(ctx, node)
	if err != nil {
		return false, err
	}

	desired := node.DeepCopy()
	reasons := r.fillStatus(ctx, desired)
	changed := !sameStatus(&node.Status, &desired.Status) && !r.lastWrite.repeats(node, desired)
	if !changed && !r.needsHeartbeat() {
		r.setNode(node)
		return isReady(node), nil
	}

	data, err := statusPatch(node, desired)
	if err != nil {
		return false, fmt.Errorf("compute the status patch: %w", err)
	}
	node, err = r.cfg.Nodes.Patch(ctx, r.cfg.Node, types.StrategicMergePatchType, data, metav1.PatchOptions{}, "status")
	if err != nil {
		return false, fmt.Errorf("patch node status: %w", err)
	}
	r.cfg.NodeReaders.Updated()
	r.lastWrite = statusWrite{sent: &desired.Status, stored: &node.Status}

	// Many nodes may change or start at once, so jitter the next report by up to half a period.
	// Later reports are regular.
	needsJitter := changed || r.reportedAt.IsZero()
	r.reportedAt = time.Now()
	r.reportJitter = 0
	if needsJitter {
		r.reportJitter = time.Duration((r.jitter() - 0.5) * float64(r.cfg.ReportFrequency))
	}
	r.setNode(node)
	r.emitEvents(node, reasons)
	return isReady(node), nil
}

// needsHeartbeat reports whether a status that has not changed is to be reported now.
func (r *Reporter) needsHeartbeat() bool {
	if r.reportedAt.IsZero() {
		return true
	}
	due := time.Since(r.reportedAt) >= r.cfg.ReportFrequency+r.reportJitter
	return due && !r.cfg.NodeReaders.Skip()
}

// reportLocally updates the Node in State and returns whether it is ready.
func (r *Reporter) reportLocally(ctx context.Context) bool {
	node := r.Node().DeepCopy()
	if node == nil {
		node = r.newNode()
	}
	r.syncPodCIDR(ctx, node)
	reasons := r.fillStatus(ctx, node)
	r.setNode(node)
	r.emitEvents(node, reasons)
	return isReady(node)
}

// emitEvents emits an event for each reason, and for a change of spec.unschedulable.
func (r *Reporter) emitEvents(node *v1.Node, reasons []string) {
	if node.Spec.Unschedulable != r.unschedulable {
		r.unschedulable = node.Spec.Unschedulable
		reason := "NodeSchedulable"
		if r.unschedulable {
			reason = "NodeNotSchedulable"
		}
		reasons = append(reasons, reason)
	}
	for _, reason := range reasons {
		r.log.Info("node condition changed", "reason", reason)
		r.cfg.Events.Eventf(r.reference(), v1.EventTypeNormal, reason, "Node %s status is now: %s", r.cfg.Node, reason)
	}
}

// syncPodCIDR passes changed pod CIDRs to the runtime, which may derive its network configuration
// from them.
func (r *Reporter) syncPodCIDR(ctx context.Context, node *v1.Node) {
	cidrs := cmp.Or(strings.Join(node.Spec.PodCIDRs, ","), r.cfg.PodCIDR)
	if cidrs == "" || cidrs == r.podCIDRs {
		return
	}
	err := r.cfg.Runtime.SetPodCIDR(ctx, cidrs)
	if err == nil {
		r.podCIDRs = cidrs
	}
	if text := textOf(err); text != r.lastCIDRErr {
		r.lastCIDRErr = text
		r.log.Info("sent pod CIDRs to the runtime; failures are retried", "err", text)
	}
}

// withCurrentResources returns a copy of a Node whose status is yet to be reported, with the host's
// current capacity and allocatable resources. The stored values may predate a change of the host's
// memory, a container's limits or the reservations, and a pod that admission rejects on that basis
// fails permanently. The resources of device plugins are left unchanged.
func (r *Reporter) withCurrentResources(node *v1.Node) *v1.Node {
	capacity, _, err := r.cfg.Machine.Machine()
	if err != nil {
		return node // fillStatus reports the error
	}
	node = node.DeepCopy()
	setResources(&node.Status, r.cfg, facts{capacity: capacity})
	return node
}

func (r *Reporter) setNode(node *v1.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.node = node
	r.mu.lastContact = time.Now()
}

func (r *Reporter) setWriteErr(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.writeErr = err
}

// imagesPeriod is the maximum age of the image list, as upstream.
const imagesPeriod = 30 * time.Second

// fillStatus computes the node's status and returns the event reasons of the conditions that changed.
// Values that cannot be determined are left unchanged.
func (r *Reporter) fillStatus(ctx context.Context, node *v1.Node) []string {
	r.mu.Lock()
	polled := r.mu.runtimeState
	r.mu.Unlock()
	f := facts{now: metav1.Now().Rfc3339Copy(), pressure: r.cfg.Pressure(), inUse: r.cfg.VolumesInUse()}
	capacity, info, errMachine := r.cfg.Machine.Machine()
	if errMachine != nil {
		errMachine = fmt.Errorf("read host info: %w", errMachine)
		info = node.Status.NodeInfo
	}
	f.capacity = capacity
	f.info = info
	f.info.ContainerRuntimeVersion = polled.version
	f.info.KubeletVersion = r.cfg.Version(ctx)
	f.handlers = polled.handlers
	f.features = polled.features
	f.deviceCapacity, f.deviceAllocatable, f.deviceRemoved = r.cfg.Devices()

	addresses, errAddresses := r.cfg.Addresses.Find(ctx, node.Status.Addresses)
	if errAddresses != nil {
		addresses = node.Status.Addresses
	}
	f.addresses = addresses
	r.mu.Lock()
	r.mu.addresses = addresses
	r.mu.Unlock()

	var errImages error
	f.images, errImages = r.listImages(ctx)
	f.notReady = r.notReady(errMachine)
	previousBootID := node.Status.NodeInfo.BootID
	rebooted := previousBootID != "" && previousBootID != f.info.BootID
	if rebooted && !r.rebootReported {
		r.rebootReported = true
		r.cfg.Events.Eventf(r.reference(), v1.EventTypeWarning, "Rebooted", "Node %s has been rebooted, boot id: %s", r.cfg.Node, f.info.BootID)
	}

	text := textOf(errors.Join(errMachine, errAddresses, errImages))
	if text != r.lastPartialErr && ctx.Err() == nil {
		r.lastPartialErr = text
		r.log.Warn("node status is incomplete", "err", cmp.Or(text, "recovered"))
	}
	return apply(&node.Status, r.cfg, f)
}

// listImages returns the images to report, or the previous list while the runtime is unavailable.
func (r *Reporter) listImages(ctx context.Context) ([]v1.ContainerImage, error) {
	if time.Since(r.imagesAt) < imagesPeriod || r.RuntimeErr() != nil {
		return r.images, nil
	}
	list, err := r.cfg.Runtime.Images(ctx)
	if err != nil {
		return r.images, err
	}
	r.images = largest(list, *r.cfg.MaxImages)
	r.imagesAt = time.Now()
	return r.images, nil
}

// notReady returns every reason why the node is not ready, in upstream's order.
func (r *Reporter) notReady(errMachine error) []error {
	var namedErrs, unnamedErrs []error
	for _, check := range r.cfg.Checks {
		switch err := check.Err(); {
		case err == nil:
		case check.Name != "":
			namedErrs = append(namedErrs, fmt.Errorf("%s is not healthy: %w", check.Name, err))
		default:
			unnamedErrs = append(unnamedErrs, err)
		}
	}
	var errs []error
	ordered := slices.Concat([]error{r.RuntimeErr()}, namedErrs, []error{r.NetworkErr()}, unnamedErrs, []error{errMachine})
	for _, err := range ordered {
		if err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

// reference returns the Node's reference for events. As upstream, the UID is the name, so that
// events stay associated across re-registration.
func (r *Reporter) reference() *v1.ObjectReference {
	return &v1.ObjectReference{Kind: "Node", APIVersion: "v1", Name: r.cfg.Node, UID: types.UID(r.cfg.Node)}
}

var (
	errRuntimeDown    = errors.New("container runtime is down")
	errNetworkUnknown = errors.New("container runtime network not ready: the runtime has not reported yet")
)
