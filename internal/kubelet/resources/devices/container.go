package devices

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// Container returns the runtime settings that a container's devices require. It calls
// PreStartContainer on plugins that request it. If the container has no allocation, because its pod
// was restored rather than admitted, Container allocates now.
func (m *Manager) Container(ctx context.Context, pod *v1.Pod, c *v1.Container) (criconfig.DeviceAllocation, error) {
	requested, missing := m.requested(pod.UID, c)
	if missing {
		if err := m.allocateLate(ctx, pod, c); err != nil {
			return criconfig.DeviceAllocation{}, err
		}
	}
	var allocated mergedAllocation
	for _, resource := range requested {
		m.mu.Lock()
		g, ok := m.mu.allocated.get(pod.UID, c.Name, resource)
		m.mu.Unlock()
		if !ok {
			return criconfig.DeviceAllocation{}, fmt.Errorf("no devices of %s are allocated to container %s", resource, c.Name)
		}
		if err := m.preStart(ctx, resource, g.ids()); err != nil {
			return criconfig.DeviceAllocation{}, fmt.Errorf("device plugin PreStartContainer rpc failed with err: %w", err)
		}
		allocated.add(g.response)
	}
	return allocated.DeviceAllocation, nil
}

// requested returns the sorted device resources that a container requests, and whether any lacks an
// allocation.
func (m *Manager) requested(uid types.UID, c *v1.Container) (resources []string, missing bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	resources = slices.Sorted(maps.Keys(m.requestsLocked(c)))
	for _, resource := range resources {
		if _, ok := m.mu.allocated.get(uid, c.Name, resource); !ok {
			missing = true
		}
	}
	return resources, missing
}

// allocateLate queues an allocation for one container and waits for it.
func (m *Manager) allocateLate(ctx context.Context, pod *v1.Pod, c *v1.Container) error {
	done := make(chan error, 1)
	m.mu.Lock()
	m.mu.jobs = append(m.mu.jobs, &job{pod: pod, container: c.Name, done: done})
	m.mu.Unlock()
	m.work.Notify()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// preStart calls PreStartContainer if the plugin requires it.
func (m *Manager) preStart(ctx context.Context, resource string, ids []string) error {
	m.mu.Lock()
	s := m.mu.resources[resource]
	required := s != nil && s.preStartRequired
	p := s.plugin()
	m.mu.Unlock()
	switch {
	case !required:
		return nil
	case p == nil:
		return errors.New("the plugin is not connected")
	}
	ctx, cancel := context.WithTimeout(ctx, pluginapi.KubeletPreStartContainerRPCTimeoutInSecs*time.Second)
	defer cancel()
	_, err := p.client.PreStartContainer(ctx, &pluginapi.PreStartContainerRequest{DevicesIds: ids})
	return err
}

// mergedAllocation combines the Allocate responses for a container. For duplicate names, the first wins.
type mergedAllocation struct {
	criconfig.DeviceAllocation
	seen map[string]bool
}

// markSeen records a name of the given kind, and reports whether this is its first occurrence.
func (g *mergedAllocation) markSeen(kind, name string) bool {
	if g.seen == nil {
		g.seen = map[string]bool{}
	}
	key := kind + " " + name
	if g.seen[key] {
		return false
	}
	g.seen[key] = true
	return true
}

func (g *mergedAllocation) add(response *pluginapi.ContainerAllocateResponse) {
	for _, name := range slices.Sorted(maps.Keys(response.GetEnvs())) {
		if g.markSeen("env", name) {
			g.Env = append(g.Env, criconfig.Var{Name: name, Value: response.GetEnvs()[name]})
		}
	}

	for _, d := range response.GetDevices() {
		if g.markSeen("device", d.GetContainerPath()) {
			g.Devices = append(g.Devices, &runtimeapi.Device{ContainerPath: d.GetContainerPath(), HostPath: d.GetHostPath(), Permissions: d.GetPermissions()})
		}
	}

	for _, mount := range response.GetMounts() {
		if g.markSeen("mount", mount.GetContainerPath()) {
			g.Mounts = append(g.Mounts, &runtimeapi.Mount{ContainerPath: mount.GetContainerPath(), HostPath: mount.GetHostPath(), Readonly: mount.GetReadOnly()})
		}
	}

	for _, d := range response.GetCdiDevices() {
		if g.markSeen("CDI", d.GetName()) {
			g.CDIDevices = append(g.CDIDevices, &runtimeapi.CDIDevice{Name: d.GetName()})
		}
	}

	for name, value := range response.GetAnnotations() {
		if g.markSeen("annotation", name) {
			if g.Annotations == nil {
				g.Annotations = map[string]string{}
			}
			g.Annotations[name] = value
		}
	}
}
