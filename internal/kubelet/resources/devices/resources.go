package devices

import (
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
	podresourcesv1 "k8s.io/kubelet/pkg/apis/podresources/v1"
)

// Resources returns the node's device capacity and allocatable devices, and the resources to remove
// from the Node. A resource whose plugin has disconnected retains its capacity for Config.Grace.
func (m *Manager) Resources() (capacity, allocatable v1.ResourceList, removed []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	capacity = v1.ResourceList{}
	allocatable = v1.ResourceList{}
	for name, s := range m.mu.resources {
		if len(s.plugins) == 0 && time.Since(s.disconnectedAt) > m.cfg.Grace {
			removed = append(removed, name)
			continue
		}
		capacity[v1.ResourceName(name)] = *resource.NewQuantity(int64(len(s.devices)), resource.DecimalSI)
		allocatable[v1.ResourceName(name)] = *resource.NewQuantity(int64(s.healthy().Len()), resource.DecimalSI)
	}
	slices.Sort(removed)
	return capacity, allocatable, removed
}

// AdjustAllocatable returns the allocatable resources to use when admitting a pod: for each device
// resource that the pod has, at least the number allocated. A pod that has its devices must pass
// the check even if the Node in the API is out of date. The argument is not modified.
func (m *Manager) AdjustAllocatable(uid types.UID, allocatable v1.ResourceList) v1.ResourceList {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.mu.allocated[uid]) == 0 {
		return allocatable
	}
	out := allocatable.DeepCopy()
	for _, resources := range m.mu.allocated[uid] {
		for name := range resources {
			allocated := int64(m.mu.allocated.used(name).Len())
			if current := out[v1.ResourceName(name)]; current.Value() < allocated {
				out[v1.ResourceName(name)] = *resource.NewQuantity(allocated, resource.DecimalSI)
			}
		}
	}
	return out
}

// Devices returns the devices of a container, for the pod resources API.
func (m *Manager) Devices(uid types.UID, container string) []*podresourcesv1.ContainerDevices {
	m.mu.Lock()
	defer m.mu.Unlock()
	var out []*podresourcesv1.ContainerDevices
	allocated := m.mu.allocated[uid][container]
	for _, name := range slices.Sorted(maps.Keys(allocated)) {
		for _, id := range allocated[name].ids() {
			out = append(out, describe(name, id, allocated[name].devices[id])...)
		}
	}
	return out
}

// Allocatable returns all healthy devices, allocated or not, for the pod resources API.
func (m *Manager) Allocatable() []*podresourcesv1.ContainerDevices {
	m.mu.Lock()
	defer m.mu.Unlock()
	var out []*podresourcesv1.ContainerDevices
	for _, name := range slices.Sorted(maps.Keys(m.mu.resources)) {
		s := m.mu.resources[name]
		for _, id := range slices.Sorted(maps.Keys(s.healthy())) {
			out = append(out, describe(name, id, s.nodes(id))...)
		}
	}
	return out
}

// describe returns one entry per NUMA node of a device, as upstream's API does.
func describe(name, id string, nodes []int64) []*podresourcesv1.ContainerDevices {
	if len(nodes) == 0 {
		return []*podresourcesv1.ContainerDevices{{ResourceName: name, DeviceIds: []string{id}}}
	}
	var out []*podresourcesv1.ContainerDevices
	for _, node := range nodes {
		out = append(out, &podresourcesv1.ContainerDevices{
			ResourceName: name, DeviceIds: []string{id},
			Topology: &podresourcesv1.TopologyInfo{Nodes: []*podresourcesv1.NUMANode{{ID: node}}},
		})
	}
	return out
}

// nodes returns the NUMA nodes of a device.
func (s *resourceState) nodes(id string) []int64 {
	var nodes []int64
	for _, n := range s.devices[id].GetTopology().GetNodes() {
		nodes = append(nodes, n.GetID())
	}
	return nodes
}

// Health returns the health of a container's devices, for its status. Like the upstream kubelet, it
// reports the last known health while a plugin is disconnected.
func (m *Manager) Health(uid types.UID, container string) []v1.ResourceStatus {
	m.mu.Lock()
	defer m.mu.Unlock()
	var out []v1.ResourceStatus
	allocated := m.mu.allocated[uid][container]
	for _, name := range slices.Sorted(maps.Keys(allocated)) {
		status := v1.ResourceStatus{Name: v1.ResourceName(name)}
		for _, id := range allocated[name].ids() {
			health := v1.ResourceHealthStatusHealthy
			if s := m.mu.resources[name]; s != nil && s.devices[id] != nil && s.devices[id].GetHealth() != pluginapi.Healthy {
				health = v1.ResourceHealthStatusUnhealthy
			}
			status.Resources = append(status.Resources, v1.ResourceHealth{ResourceID: v1.ResourceID(id), Health: health})
		}
		out = append(out, status)
	}
	return out
}
