package dra

import (
	"context"
	"iter"
	"maps"
	"path"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
	podresourcesv1 "k8s.io/kubelet/pkg/apis/podresources/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podclaims"
)

// CDIDevices returns the devices that the runtime must add to a container. It calls no driver if the
// checkpoint has the devices, so a container can restart while its driver is absent.
func (m *Manager) CDIDevices(ctx context.Context, pod *v1.Pod, c *v1.Container) ([]*runtimeapi.CDIDevice, error) {
	uses := podclaims.OfContainer(pod, c)
	if !m.hasDevices(pod, uses) {
		if err := m.Prepare(ctx, pod); err != nil {
			return nil, err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var devices []*runtimeapi.CDIDevice
	for _, use := range uses {
		for _, d := range m.devicesLocked(pod, use) {
			for _, id := range d.CDIDeviceIDs {
				if !slices.ContainsFunc(devices, func(other *runtimeapi.CDIDevice) bool { return other.GetName() == id }) {
					devices = append(devices, &runtimeapi.CDIDevice{Name: id})
				}
			}
		}
	}
	return devices, nil
}

// hasDevices reports whether the drivers' responses are recorded for every claim in uses.
func (m *Manager) hasDevices(pod *v1.Pod, uses []podclaims.Use) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, use := range uses {
		c := m.claimLocked(pod, use.Claim)
		if c == nil {
			return false
		}
		for _, state := range c.DriverState {
			// A claim is recorded before its drivers are called. Unless this process has prepared the claim, a
			// driver without devices may therefore never have responded.
			if !c.prepared && len(state.Devices) == 0 {
				return false
			}
		}
	}
	return true
}

// Health returns the health of a container's devices, for its status. As upstream, it omits those
// that were requested as extended resources.
func (m *Manager) Health(pod *v1.Pod, c *v1.Container) []v1.ResourceStatus {
	m.mu.Lock()
	defer m.mu.Unlock()
	var statuses []v1.ResourceStatus
	for _, use := range podclaims.OfContainer(pod, c) {
		if use.Alias == "" {
			continue // requested as an extended resource
		}
		status := v1.ResourceStatus{Name: v1.ResourceName("claim:" + path.Join(use.Alias, use.Request))}
		for driver, d := range m.devicesLocked(pod, use) {
			id := v1.ResourceID(driver + "/" + d.PoolName + "/" + d.DeviceName)
			if len(d.CDIDeviceIDs) > 0 {
				id = v1.ResourceID(d.CDIDeviceIDs[0])
			}
			if slices.ContainsFunc(status.Resources, func(other v1.ResourceHealth) bool { return other.ResourceID == id }) {
				continue // another share of the same device
			}
			h := m.healthLocked(driver, deviceID{d.PoolName, d.DeviceName}, time.Now())
			health := v1.ResourceHealth{ResourceID: id, Health: h.status}
			if h.message != "" {
				health.Message = &h.message
			}
			status.Resources = append(status.Resources, health)
		}
		if len(status.Resources) > 0 {
			statuses = append(statuses, status)
		}
	}
	return statuses
}

// Resources returns a container's claims for the pod resources API. As upstream, each has all its
// devices, even if the container uses only one of its requests.
func (m *Manager) Resources(pod *v1.Pod, c *v1.Container) []*podresourcesv1.DynamicResource {
	m.mu.Lock()
	defer m.mu.Unlock()
	var resources []*podresourcesv1.DynamicResource
	for _, use := range podclaims.OfContainer(pod, c) {
		listed := slices.ContainsFunc(resources, func(r *podresourcesv1.DynamicResource) bool { return r.GetClaimName() == use.Claim })
		if listed || m.claimLocked(pod, use.Claim) == nil {
			continue
		}
		resource := &podresourcesv1.DynamicResource{ClaimName: use.Claim, ClaimNamespace: pod.Namespace}
		for driver, d := range m.devicesLocked(pod, podclaims.Use{Claim: use.Claim}) {
			entry := &podresourcesv1.ClaimResource{DriverName: driver, PoolName: d.PoolName, DeviceName: d.DeviceName, ShareId: d.ShareID}
			for _, id := range d.CDIDeviceIDs {
				entry.CdiDevices = append(entry.CdiDevices, &podresourcesv1.CDIDevice{Name: id})
			}
			resource.ClaimResources = append(resource.ClaimResources, entry)
		}
		resources = append(resources, resource)
	}
	return resources
}

// claimLocked returns a claim for which the pod is recorded, or nil.
func (m *Manager) claimLocked(pod *v1.Pod, name string) *claim {
	c := m.mu.claims[types.NamespacedName{Namespace: pod.Namespace, Name: name}]
	if c == nil || !c.PodUIDs.Has(pod.UID) {
		return nil
	}
	return c
}

// devicesLocked yields the devices of one use of a claim with their drivers, in a stable order.
func (m *Manager) devicesLocked(pod *v1.Pod, use podclaims.Use) iter.Seq2[string, device] {
	return func(yield func(string, device) bool) {
		c := m.claimLocked(pod, use.Claim)
		if c == nil {
			return
		}
		for _, driver := range slices.Sorted(maps.Keys(c.DriverState)) {
			for _, d := range c.DriverState[driver].Devices {
				if d.serves(use.Request) && !yield(driver, d) {
					return
				}
			}
		}
	}
}

// serves reports whether a device belongs to a request or one of its subrequests. The empty request
// stands for all.
func (d device) serves(request string) bool {
	return request == "" || len(d.RequestNames) == 0 ||
		slices.ContainsFunc(d.RequestNames, func(name string) bool { return resourceclaim.BaseRequestRef(name) == request })
}
