package devices

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// A job is a pending allocation for a pod or for one of its containers.
type job struct {
	pod       *v1.Pod
	container string              // empty means all containers
	others    sets.Set[types.UID] // other pods that use resources; nil if unknown
	done      chan<- error        // buffered; set only for a single container's job
}

// Admit allocates devices to pod. others are the other pods that use resources. known is false
// while the allocation is pending; call Admit again when Decided signals. Errors use upstream's
// wording.
func (m *Manager) Admit(pod *v1.Pod, others []*v1.Pod) (known bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.waiting.Has(pod.UID) {
		return false, nil
	}
	if err, ok := m.mu.results[pod.UID]; ok {
		delete(m.mu.results, pod.UID)
		return true, err
	}
	if !m.needsAllocationLocked(pod) {
		return true, nil
	}
	j := &job{pod: pod, others: sets.New[types.UID]()}
	for _, other := range others {
		j.others.Insert(other.UID)
	}
	m.mu.waiting.Insert(pod.UID)
	m.mu.jobs = append(m.mu.jobs, j)
	m.work.Notify()
	return false, nil
}

// needsAllocationLocked reports whether a pod requests devices that it does not have, or whose
// allocation has become invalid.
func (m *Manager) needsAllocationLocked(pod *v1.Pod) bool {
	for _, c := range criconfig.Containers(pod) {
		for resource, count := range m.requestsLocked(c) {
			n := m.needLocked(pod.UID, c.Name, resource, count)
			if satisfied, err := n.satisfied(); !satisfied || err != nil {
				return true
			}
		}
	}
	return false
}

// needLocked returns a container's request for a resource together with the resource's state.
func (m *Manager) needLocked(uid types.UID, container, resource string, count int) need {
	s := m.mu.resources[resource]
	n := need{resource: resource, count: count, registered: s != nil, healthy: s.healthy(), used: m.mu.allocated.used(resource)}
	if g, ok := m.mu.allocated.get(uid, container, resource); ok {
		n.has = sets.New(g.ids()...)
	}
	return n
}

// allocate runs jobs one at a time until ctx is done. It is the only allocator, so a free device
// remains free during a plugin call.
func (m *Manager) allocate(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.work:
		}
		for ctx.Err() == nil {
			j := m.nextJob()
			if j == nil {
				break
			}
			err := m.allocatePod(ctx, j)
			m.finish(j, err)
		}
	}
}

func (m *Manager) nextJob() *job {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.mu.jobs) == 0 {
		return nil
	}
	j := m.mu.jobs[0]
	m.mu.jobs = m.mu.jobs[1:]
	return j
}

// finish delivers the result of a job.
func (m *Manager) finish(j *job, err error) {
	if err != nil {
		m.cfg.Log.Warn("cannot allocate devices", "pod", j.pod.Namespace+"/"+j.pod.Name, "podUID", j.pod.UID, "err", err)
	}
	if j.done != nil {
		j.done <- err
		return
	}
	m.mu.Lock()
	m.mu.waiting.Delete(j.pod.UID)
	m.mu.results[j.pod.UID] = err
	m.mu.Unlock()
	m.decided.Notify()
}

// allocatePod allocates devices to a pod's containers in start order. The devices of an init
// container are reused by later containers; a sidecar retains its own.
func (m *Manager) allocatePod(ctx context.Context, j *job) error {
	m.reclaim(j)
	reusable := map[string]sets.Set[string]{}
	for i, c := range criconfig.Containers(j.pod) {
		if j.container != "" && j.container != c.Name {
			continue
		}
		allocated, err := m.allocateContainer(ctx, j.pod.UID, c, reusable)
		if err != nil {
			return err
		}
		exits := i < len(j.pod.Spec.InitContainers) && !criconfig.IsSidecar(c)
		for resource, ids := range allocated {
			if exits {
				reusable[resource] = reusable[resource].Union(ids)
			} else {
				reusable[resource] = reusable[resource].Difference(ids)
			}
		}
	}
	return nil
}

// reclaim releases the devices of pods that can no longer use them, once all pods are known.
func (m *Manager) reclaim(j *job) {
	if j.others == nil {
		return
	}
	users, known := m.cfg.Users()
	if !known {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	active := func(uid types.UID) bool {
		return uid == j.pod.UID || j.others.Has(uid) || users.Has(uid) || m.mu.waiting.Has(uid)
	}
	maps.DeleteFunc(m.mu.allocated, func(uid types.UID, _ map[string]map[string]grant) bool { return !active(uid) })
	maps.DeleteFunc(m.mu.results, func(uid types.UID, _ error) bool { return !active(uid) })
}

// allocateContainer allocates devices to one container. It returns the IDs of all of the container's
// devices by resource, including those that it already had.
func (m *Manager) allocateContainer(ctx context.Context, uid types.UID, c *v1.Container, reusable map[string]sets.Set[string]) (map[string]sets.Set[string], error) {
	m.mu.Lock()
	requested := m.requestsLocked(c)
	m.mu.Unlock()
	allocated := map[string]sets.Set[string]{}
	for _, resource := range slices.Sorted(maps.Keys(requested)) {
		m.mu.Lock()
		n := m.needLocked(uid, c.Name, resource, requested[resource])
		p := m.mu.resources[resource].plugin()
		m.mu.Unlock()
		n.reusable = reusable[resource]
		satisfied, err := n.satisfied()
		if err != nil {
			return nil, err
		}
		if satisfied {
			allocated[resource] = n.has
			continue
		}
		if p == nil {
			return nil, fmt.Errorf("unknown Device Plugin %s", resource)
		}
		ids, response, err := m.callPlugin(ctx, p, n)
		if err != nil {
			return nil, err
		}
		if err := m.commit(uid, c.Name, resource, ids, response); err != nil {
			return nil, fmt.Errorf("checkpoint the allocation of %s: %w", resource, err)
		}
		allocated[resource] = sets.New(ids...)
	}
	return allocated, nil
}

// callPlugin chooses devices, consulting the plugin's preference, and calls Allocate for them.
func (m *Manager) callPlugin(ctx context.Context, p *plugin, n need) ([]string, *pluginapi.ContainerAllocateResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.CallTimeout)
	defer cancel()
	ids, err := choose(n, func(available, include []string, count int) ([]string, error) {
		if !p.options.GetGetPreferredAllocationAvailable() {
			return nil, nil
		}
		return p.prefer(ctx, available, include, count)
	})
	if err != nil {
		return nil, nil, err
	}
	start := time.Now()
	response, err := p.client.Allocate(ctx, &pluginapi.AllocateRequest{ContainerRequests: []*pluginapi.ContainerAllocateRequest{{DevicesIds: ids}}})
	m.metrics.allocations.WithLabelValues(n.resource).Observe(time.Since(start).Seconds())
	if err != nil {
		return nil, nil, err
	}
	if len(response.GetContainerResponses()) == 0 {
		return nil, nil, fmt.Errorf("no containers return in allocation response %v", response)
	}
	return ids, response.GetContainerResponses()[0], nil
}

// prefer calls GetPreferredAllocation.
func (p *plugin) prefer(ctx context.Context, available, include []string, count int) ([]string, error) {
	response, err := p.client.GetPreferredAllocation(ctx, &pluginapi.PreferredAllocationRequest{
		ContainerRequests: []*pluginapi.ContainerPreferredAllocationRequest{
			{AvailableDeviceIDs: available, MustIncludeDeviceIDs: include, AllocationSize: int32(count)},
		},
	})
	if err != nil || len(response.GetContainerResponses()) == 0 {
		return nil, err
	}
	return response.GetContainerResponses()[0].GetDeviceIDs(), nil
}

// commit records and persists an allocation, and rolls it back if it cannot be persisted.
func (m *Manager) commit(uid types.UID, container, resource string, ids []string, response *pluginapi.ContainerAllocateResponse) error {
	m.mu.Lock()
	g := grant{devices: map[string][]int64{}, response: response}
	for _, id := range ids {
		g.devices[id] = m.mu.resources[resource].nodes(id)
	}
	m.mu.allocated.set(uid, container, resource, g)
	m.mu.Unlock()
	err := m.save()
	if err != nil {
		m.mu.Lock()
		delete(m.mu.allocated[uid][container], resource)
		m.mu.Unlock()
	}
	return err
}
