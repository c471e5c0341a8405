// Package nodestatus registers the Node, reports its status and renews its Lease.
//
// The [Reporter] reads the runtime's status, the host's capacity and the node's pressure
// conditions, and writes one Node and one Lease. One goroutine polls and reports while another
// renews the Lease, so a hung runtime makes the node NotReady but never makes it appear dead. Two more
// goroutines watch the Node and the connection to the runtime, if they are configured. A slow call to the
// runtime or to DNS finishes in the background, for the next report. The accessors are safe for concurrent use.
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

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/slowcall"
)

// A Reporter updates one Node, and publishes what it learns in its State.
type Reporter struct {
	*State

	cfg    Config
	log    *slog.Logger
	jitter func() float64 // returns a value in [0, 1)

	calls          *slowcall.Tracker
	watched        watchedNode
	deleted        atomic.Bool            // the Node was deleted, and is not registered again
	runtimeVersion atomic.Pointer[string] // nil if the runtime must be asked for it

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
	cfg.Nodes = boundedNodes{cfg.Nodes, cfg.CallTimeout}
	return &Reporter{State: cfg.State, cfg: cfg, log: cfg.Log.With("node", cfg.Node), jitter: rand.Float64, calls: slowcall.NewTracker(maxResultAge)}
}

// Run registers the node, then reports its status and renews its Lease until ctx is done. It
// deletes neither object, because pods outlive the kubelet.
func (r *Reporter) Run(ctx context.Context) error {
	defer r.calls.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	if r.cfg.AwaitReconnect != nil {
		wg.Go(func() { r.followConnection(ctx) })
	}

	r.cfg.Events.Eventf(r.reference(), v1.EventTypeNormal, "Starting", "Starting kubelet.")
	r.pollRuntime(ctx)
	r.describeHost(ctx)
	close(r.described)
	if r.cfg.Local {
		r.reportLoop(ctx)
		return nil
	}
	if err := r.register(ctx); err != nil {
		return err
	}
	close(r.registered)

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
	if r.cfg.Local {
		return r.reportLocally(ctx), nil
	}

	node, err := r.getNode(ctx)
	if apierrors.IsNotFound(err) {
		return false, r.handleDeletion(ctx)
	}
	if err != nil {
		return false, fmt.Errorf("get node: %w", err)
	}
	if r.deleted.Swap(false) {
		r.adopted = true // another client has created the Node again
	}

	r.syncPodCIDR(ctx, node)
	ready, err := r.write(ctx, node)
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
		r.emitEvents(node, nil) // a cordon changes no status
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
	_, err := slowcall.Do(ctx, r.calls, "pod CIDRs "+cidrs, maxWait, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, r.cfg.Runtime.SetPodCIDR(ctx, cidrs)
	})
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
	capacity, info, err := r.cfg.Machine.Machine()
	if err != nil {
		return node // fillStatus reports the error
	}
	node = node.DeepCopy()
	setResources(&node.Status, r.cfg, facts{capacity: capacity})
	node.Status.NodeInfo.Swap = info.Swap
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

// reference returns the Node's reference for events. Until the Node's UID is known, the name stands in for
// it. kubectl searches for both.
func (r *Reporter) reference() *v1.ObjectReference {
	uid := types.UID(r.cfg.Node)
	if node := r.Node(); node != nil {
		uid = cmp.Or(node.UID, uid)
	}
	return &v1.ObjectReference{Kind: "Node", APIVersion: "v1", Name: r.cfg.Node, UID: uid}
}

var (
	errRuntimeDown    = errors.New("container runtime is down")
	errNetworkUnknown = errors.New("container runtime network not ready: the runtime has not reported yet")
)
