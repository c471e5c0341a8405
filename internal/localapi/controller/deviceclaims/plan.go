package deviceclaims

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
	"k8s.io/dynamic-resource-allocation/structured"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
)

const (
	// bindingTimeout is how long a driver may take to meet a device's binding conditions, as upstream.
	bindingTimeout = 10 * time.Minute
	// searchTimeout bounds the search for one pod's devices, which can be exponential.
	searchTimeout = 10 * time.Second
)

// A Plan says whether a pod can get its devices, and what must be written for that. The zero Plan
// is that of a pod without devices.
type Plan struct {
	// Reason is why the pod cannot get its devices, or zero.
	Reason unschedulable.Reason
	// Waiting says what the pod waits for once its claims are reserved, or is "". At Deadline the
	// devices are given up.
	Waiting  string
	Deadline time.Time
	// Provided are the extended resources that the pod gets as devices.
	Provided []corev1.ResourceName

	pod    *corev1.Pod
	claims []*resourcev1.ResourceClaim
	// assigned contains the allocation that the plan has found for each unallocated claim.
	assigned map[*resourcev1.ResourceClaim]*resourcev1.AllocationResult
	// extended is the element of claims that requests the pod's extended resources, or nil. mappings says
	// which container gets which of its requests.
	extended *resourcev1.ResourceClaim
	mappings []corev1.ContainerExtendedResourceRequest

	// unusable contains the claims that Release deallocates.
	unusable []*resourcev1.ResourceClaim
	// obsolete is an earlier claim for extended resources that Release deletes, or nil.
	obsolete *resourcev1.ResourceClaim
}

// IsRejected reports whether the plan has a Reason.
func (p *Plan) IsRejected() bool { return p.Reason != unschedulable.Reason{} }

// Plan decides on the devices of pod. It changes nothing. An error is worth a retry.
func (inv *Inventory) Plan(ctx context.Context, pod *corev1.Pod, now time.Time) (Plan, error) {
	p := Plan{pod: pod}
	p.addExtendedClaim(inv)
	for i := range pod.Spec.ResourceClaims {
		p.addClaim(inv, &pod.Spec.ResourceClaims[i])
		if p.IsRejected() {
			return p, nil
		}
	}

	var unallocated []*resourcev1.ResourceClaim
	for _, claim := range p.claims {
		if claim.Status.Allocation == nil {
			unallocated = append(unallocated, claim)
		} else {
			p.checkAllocation(claim, claim.Status.Allocation, inv.node, now)
		}
	}

	if p.IsRejected() || len(unallocated) == 0 {
		return p, nil
	}
	results, reason, err := inv.allocate(ctx, unallocated)
	p.Reason = reason
	p.assigned = map[*resourcev1.ResourceClaim]*resourcev1.AllocationResult{}
	for i := range results {
		results[i].AllocationTimestamp = &metav1.Time{Time: now}
		p.assigned[unallocated[i]] = &results[i]
		p.checkAllocation(unallocated[i], &results[i], inv.node, now)
	}
	return p, err
}

func (p *Plan) addExtendedClaim(inv *Inventory) {
	desired := inv.extendedRequests(p.pod)
	p.Provided = desired.resources
	p.mappings = desired.mappings
	p.extended = inv.extendedClaim(p.pod)
	if p.extended != nil && !equality.Semantic.DeepEqual(p.extended.Spec.Devices.Requests, desired.requests) {
		// Another class or a device plugin provides the resource now.
		p.obsolete = p.extended
		p.extended = nil
	}
	if p.extended == nil && len(desired.requests) > 0 {
		p.extended = newExtendedClaim(p.pod, desired.requests)
	}
	if p.extended != nil {
		p.claims = append(p.claims, p.extended)
	}
}

// addClaim adds the claim that an entry of the pod's spec refers to, or sets Reason.
func (p *Plan) addClaim(inv *Inventory, entry *corev1.PodResourceClaim) {
	name, generated, err := resourceclaim.Name(p.pod, entry)
	if err != nil {
		template := ptr.Deref(entry.ResourceClaimTemplateName, "")
		p.Reason = unschedulable.New(unschedulable.TemplateMissing, template)
		if find(inv.templates, p.pod.Namespace, template) != nil {
			p.Reason = unschedulable.New(unschedulable.ResourceClaimCreating, template)
		}
		return
	}

	if name == nil { // the controller found that no claim is needed
		return
	}
	claim := find(inv.claims, p.pod.Namespace, *name)
	switch {
	case claim == nil:
		p.Reason = unschedulable.New(unschedulable.ResourceClaimMissing, *name)
	case claim.DeletionTimestamp != nil:
		p.Reason = unschedulable.New(unschedulable.ResourceClaimDeleting, *name)
	case generated && !objectref.IsControlledBy(claim, p.pod):
		p.Reason = unschedulable.New(unschedulable.ResourceClaimForeign, *name)
	case !slices.Contains(p.claims, claim):
		p.claims = append(p.claims, claim)
	}
}

// checkAllocation sets Reason if the pod cannot use an allocation, and Waiting if it cannot yet.
func (p *Plan) checkAllocation(claim *resourcev1.ResourceClaim, allocation *resourcev1.AllocationResult, node *corev1.Node, now time.Time) {
	unmet, failure := bindingState(allocation, claim.Status.Devices)
	deadline := ptr.Deref(allocation.AllocationTimestamp, metav1.NewTime(now)).Add(bindingTimeout)
	switch {
	case !availableOn(node, allocation):
		failure = "its devices are not available on this node"
	case failure == "" && unmet != "" && !now.Before(deadline):
		failure = "timed out waiting for " + unmet
	}

	if failure != "" {
		p.Reason = unschedulable.New(unschedulable.DevicesFailed, claim.Name, failure)
		// A claim is deallocated only if no other pod has reserved it.
		isOtherPod := func(c resourcev1.ResourceClaimConsumerReference) bool { return c.UID != p.pod.UID }
		if !slices.ContainsFunc(claim.Status.ReservedFor, isOtherPod) {
			p.unusable = append(p.unusable, claim)
		}
		return
	}

	endsFirst := p.Waiting == "" || deadline.Before(p.Deadline)
	if unmet != "" && endsFirst {
		p.Waiting = "waiting for " + unmet
		p.Deadline = deadline
	}
}

func availableOn(node *corev1.Node, allocation *resourcev1.AllocationResult) bool {
	if allocation.NodeSelector == nil {
		return true
	}
	ok, err := nodeaffinity.NewLazyErrorNodeSelector(allocation.NodeSelector).Match(node)
	return ok && err == nil
}

// bindingState describes a binding condition that a driver has yet to report, and a failure that it
// has reported. Either may be "".
func bindingState(allocation *resourcev1.AllocationResult, statuses []resourcev1.AllocatedDeviceStatus) (unmet, failure string) {
	for _, r := range allocation.Devices.Results {
		var conditions []metav1.Condition
		for _, s := range statuses {
			sameDevice := s.Driver == r.Driver && s.Pool == r.Pool && s.Device == r.Device
			sameShare := ptr.Deref(s.ShareID, "") == string(ptr.Deref(r.ShareID, ""))
			if sameDevice && sameShare {
				conditions = s.Conditions
			}
		}
		device := structured.MakeDeviceID(r.Driver, r.Pool, r.Device)
		for _, name := range r.BindingFailureConditions {
			if c := meta.FindStatusCondition(conditions, name); c != nil && c.Status == metav1.ConditionTrue {
				return "", fmt.Sprintf("device %s has condition %s: %s", device, name, c.Message)
			}
		}
		for _, name := range r.BindingConditions {
			if unmet == "" && !meta.IsStatusConditionTrue(conditions, name) {
				unmet = fmt.Sprintf("condition %s of device %s", name, device)
			}
		}
	}
	return unmet, ""
}

// allocate returns a result for each claim, or the reason why there is none.
func (inv *Inventory) allocate(ctx context.Context, claims []*resourcev1.ResourceClaim) (results []resourcev1.AllocationResult, reason unschedulable.Reason, err error) {
	for _, claim := range claims {
		for _, class := range requestedClasses(claim) {
			if find(inv.classes, "", class) == nil {
				return nil, unschedulable.New(unschedulable.DeviceClassMissing, claim.Name, class), nil
			}
		}
	}

	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	// These are the features that the API server has enabled.
	features := structured.Features{
		AdminAccess: true, PrioritizedList: true, PartitionableDevices: true, DeviceTaints: true,
		DeviceBindingAndStatus: true, ConsumableCapacity: true, FractionalCapacityRange: true,
	}
	allocator, err := structured.NewAllocator(ctx, features, inv.allocated(), inv.classes, inv.slices, inv.selectors)
	if err != nil {
		return nil, reason, fmt.Errorf("create the device allocator: %w", err)
	}

	results, err = allocator.Allocate(ctx, inv.node, claims)
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, reason, fmt.Errorf("search for devices: %w", ctx.Err())
	case err != nil: // such as a selector that reads a missing attribute
		return nil, unschedulable.New(unschedulable.NoDevices, err), nil
	case len(results) > 0:
		return results, reason, nil
	case len(inv.slices) == 0:
		return nil, unschedulable.New(unschedulable.NoDevices, "no driver has published devices"), nil
	default:
		return nil, unschedulable.New(unschedulable.NoDevices, "too few matching devices are free and untainted"), nil
	}
}

func requestedClasses(claim *resourcev1.ResourceClaim) []string {
	var classes []string
	for _, request := range claim.Spec.Devices.Requests {
		if request.Exactly != nil {
			classes = append(classes, request.Exactly.DeviceClassName)
		}
		for _, alternative := range request.FirstAvailable {
			classes = append(classes, alternative.DeviceClassName)
		}
	}
	return classes
}
