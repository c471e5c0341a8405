package dra

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
	drav1 "k8s.io/kubelet/pkg/apis/dra/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podclaims"
)

// Prepare calls the drivers to prepare a pod's claims. Call it before creating the pod's sandbox. Whether or
// not it succeeds, call Unprepare once the pod has stopped.
func (m *Manager) Prepare(ctx context.Context, pod *v1.Pod) (err error) {
	refs, err := podclaims.OfPod(pod)
	if err != nil || len(refs) == 0 {
		return err
	}
	defer func(start time.Time) { m.metrics.observeOperation("PrepareResources", start, err) }(time.Now())

	keys := make([]types.NamespacedName, len(refs))
	for i, ref := range refs {
		keys[i] = types.NamespacedName{Namespace: pod.Namespace, Name: ref.Name}
	}
	unlock, err := m.lock(ctx, keys)
	if err != nil {
		return err
	}
	defer unlock()

	var claims, pending []*claim
	for _, ref := range refs {
		c, err := m.resolve(ctx, pod, ref)
		if err != nil {
			return fmt.Errorf("ResourceClaim %s: %w", ref.Name, err)
		}
		claims = append(claims, c)
		if !c.prepared {
			pending = append(pending, c)
		}
	}

	// Find every plugin before recording anything. If a driver is missing, the pod then has no record, and
	// can be deleted without a call to that driver.
	batches := byDriver(pending, resourcev1.SkipNodeOperationNodePrepareResources)
	drivers := slices.Sorted(maps.Keys(batches))
	plugins := make([]*plugin, len(drivers))
	for i, driver := range drivers {
		p, err := m.pluginFor(driver, pod.UID)
		if err != nil {
			return err
		}
		plugins[i] = p
	}

	if err := m.addPod(pod.UID, claims); err != nil {
		return err
	}
	for _, p := range plugins {
		if err := m.callPrepare(ctx, p, batches[p.driver]); err != nil {
			return fmt.Errorf("NodePrepareResources of DRA driver %s: %w", p.driver, err)
		}
	}

	// A container that restarts after the kubelet did gets its devices from the checkpoint.
	if err := m.checkpoint.save(m.records); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range pending {
		c.prepared = true
	}
	return nil
}

// resolve returns the state of a claim that the pod is entitled to use. The API is queried only the
// first time, because an allocation cannot change while it is reserved for a pod.
func (m *Manager) resolve(ctx context.Context, pod *v1.Pod, ref podclaims.Claim) (*claim, error) {
	recorded := m.lookup(types.NamespacedName{Namespace: pod.Namespace, Name: ref.Name})
	if recorded != nil && recorded.PodUIDs.Has(pod.UID) {
		return recorded, nil
	}
	ctx, cancel := context.WithTimeout(ctx, m.cfg.CallTimeout)
	defer cancel()
	object, err := m.cfg.Claims(pod.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}

	const acceptPodGroups = false // DRAWorkloadResourceClaims is off by default
	if ref.Generated {
		if err := resourceclaim.IsForPod(pod, object, acceptPodGroups); err != nil {
			return nil, err
		}
	}

	switch {
	case !resourceclaim.IsReservedForPod(pod, object, acceptPodGroups):
		return nil, errors.New("not reserved for this pod; if the pod sets spec.nodeName, which bypasses the scheduler, use a nodeSelector instead")
	case recorded == nil:
		return newClaim(object)
	case recorded.ClaimUID != object.UID:
		return nil, fmt.Errorf("waiting until the deleted claim of that name (UID %s) is unprepared", recorded.ClaimUID)
	default:
		return recorded, nil
	}
}

// addPod durably records that a pod uses claims. If that fails, nothing is recorded.
func (m *Manager) addPod(uid types.UID, claims []*claim) error {
	var added []*claim
	m.mu.Lock()
	for _, c := range claims {
		if !c.PodUIDs.Has(uid) {
			c.PodUIDs.Insert(uid)
			m.mu.claims[c.key()] = c
			added = append(added, c)
		}
	}
	m.mu.Unlock()
	err := m.checkpoint.save(m.records)
	if err != nil {
		m.removePod(uid, added)
	}
	return err
}

// callPrepare calls one driver to prepare claims, and records the devices that it returns.
func (m *Manager) callPrepare(ctx context.Context, p *plugin, claims []*claim) error {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.CallTimeout)
	defer cancel()
	response, err := p.client.NodePrepareResources(ctx, &drav1.NodePrepareResourcesRequest{Claims: references(claims)})
	if err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range claims {
		result, err := resultOf(c, response.GetClaims())
		if err != nil {
			return err
		}
		state := c.DriverState[p.driver]
		state.Devices = nil
		for _, d := range result.GetDevices() {
			state.Devices = append(state.Devices, device{
				PoolName: d.GetPoolName(), DeviceName: d.GetDeviceName(), ShareID: d.ShareId,
				RequestNames: d.GetRequestNames(), CDIDeviceIDs: d.GetCdiDeviceIds(),
			})
		}
		c.DriverState[p.driver] = state
	}
	return nil
}

// resultOf returns a claim's result from a plugin's response, or the error that it reports.
func resultOf[R interface{ GetError() string }](c *claim, results map[string]R) (R, error) {
	result, ok := results[string(c.ClaimUID)]
	switch {
	case !ok:
		return result, fmt.Errorf("ResourceClaim %s: missing from the response", c.ClaimName)
	case result.GetError() != "":
		return result, fmt.Errorf("ResourceClaim %s: %s", c.ClaimName, result.GetError())
	default:
		return result, nil
	}
}
