// Package deviceclaims allocates devices to the ResourceClaims of pods that are about to be bound,
// with upstream's allocator. Upstream's resource claim controller deallocates them.
//
// The binder loads an Inventory, gets a Plan for a pod from it, and applies the plan. An Inventory
// is read from the API rather than from a cache, so that a device cannot be allocated twice and a
// node without devices watches nothing.
package deviceclaims

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	"k8s.io/dynamic-resource-allocation/cel"
	"k8s.io/dynamic-resource-allocation/structured"
	"k8s.io/utils/ptr"
)

// cachedSelectors is the number of compiled CEL selectors that an Inventory retains.
const cachedSelectors = 32

// An Inventory is the state of the node's devices and claims at one time.
type Inventory struct {
	node    *corev1.Node
	classes classList
	// slices are the published devices, with the taints of the DeviceTaintRules added.
	slices    []*resourcev1.ResourceSlice
	claims    []*resourcev1.ResourceClaim
	templates []*resourcev1.ResourceClaimTemplate
	selectors *cel.Cache
}

// Load reads an Inventory. It is outdated once a plan with writes has been applied.
func Load(ctx context.Context, client kubernetes.Interface, node *corev1.Node) (*Inventory, error) {
	api := client.ResourceV1()
	all := metav1.ListOptions{}
	classes, err := api.DeviceClasses().List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list DeviceClasses: %w", err)
	}

	published, err := api.ResourceSlices().List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list ResourceSlices: %w", err)
	}

	rules, err := api.DeviceTaintRules().List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list DeviceTaintRules: %w", err)
	}

	claims, err := api.ResourceClaims(metav1.NamespaceAll).List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list ResourceClaims: %w", err)
	}

	templates, err := api.ResourceClaimTemplates(metav1.NamespaceAll).List(ctx, all)
	if err != nil {
		return nil, fmt.Errorf("list ResourceClaimTemplates: %w", err)
	}

	for i := range published.Items {
		addTaints(&published.Items[i], rules.Items)
	}
	return &Inventory{
		node: node, classes: pointers(classes.Items), slices: pointers(published.Items),
		claims: pointers(claims.Items), templates: pointers(templates.Items),
		selectors: cel.NewCache(cachedSelectors, cel.Features{EnableConsumableCapacity: true}),
	}, nil
}

func pointers[T any](items []T) []*T {
	out := make([]*T, len(items))
	for i := range items {
		out[i] = &items[i]
	}
	return out
}

// addTaints adds the taint of each rule to the devices that it selects.
func addTaints(slice *resourcev1.ResourceSlice, rules []resourcev1.DeviceTaintRule) {
	matches := func(selected *string, name string) bool { return selected == nil || *selected == name }
	for _, rule := range rules {
		selector := rule.Spec.DeviceSelector
		if selector == nil || !matches(selector.Driver, slice.Spec.Driver) || !matches(selector.Pool, slice.Spec.Pool.Name) {
			continue
		}
		for i := range slice.Spec.Devices {
			if device := &slice.Spec.Devices[i]; matches(selector.Device, device.Name) {
				device.Taints = append(device.Taints, rule.Spec.Taint)
			}
		}
	}
}

// allocated returns the devices, and the shares of devices, that are allocated to claims.
func (inv *Inventory) allocated() structured.AllocatedState {
	state := structured.AllocatedState{
		AllocatedDevices:         sets.New[structured.DeviceID](),
		AllocatedSharedDeviceIDs: sets.New[structured.SharedDeviceID](),
		AggregatedCapacity:       structured.NewConsumedCapacityCollection(),
	}
	for _, claim := range inv.claims {
		if claim.Status.Allocation == nil {
			continue
		}
		for _, result := range claim.Status.Allocation.Devices.Results {
			id := structured.MakeDeviceID(result.Driver, result.Pool, result.Device)
			switch {
			case ptr.Deref(result.AdminAccess, false): // leaves the device free
			case result.ShareID != nil:
				state.AllocatedSharedDeviceIDs.Insert(structured.MakeSharedDeviceID(id, result.ShareID))
				state.AggregatedCapacity.Insert(structured.NewDeviceConsumedCapacity(id, result.ConsumedCapacity))
			default:
				state.AllocatedDevices.Insert(id)
			}
		}
	}
	return state
}

// find returns the named object, or nil.
func find[T any, P interface {
	*T
	metav1.Object
}](objects []P, namespace, name string) P {
	i := slices.IndexFunc(objects, func(o P) bool { return o.GetNamespace() == namespace && o.GetName() == name })
	if i < 0 {
		return nil
	}
	return objects[i]
}

// A classList implements structured.DeviceClassLister.
type classList []*resourcev1.DeviceClass

func (l classList) List() ([]*resourcev1.DeviceClass, error) { return l, nil }

func (l classList) Get(name string) (*resourcev1.DeviceClass, error) {
	if class := find(l, "", name); class != nil {
		return class, nil
	}
	return nil, apierrors.NewNotFound(resourcev1.Resource("deviceclasses"), name)
}
