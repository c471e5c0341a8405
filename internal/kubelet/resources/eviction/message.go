package eviction

import (
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

// Upstream's annotations on the Evicted event: the machine-readable form of its message.
const (
	offendingContainers      = "offending_containers"
	offendingContainersUsage = "offending_containers_usage"
	offendingPod             = "offending_pod"
	offendingPodUsage        = "offending_pod_usage"
	starvedResource          = "starved_resource"
)

// message returns upstream's eviction message and annotations: which resource is low, and which
// containers exceed their requests. For a disk it adds the largest parts of the pod's usage, which need
// not belong to a container.
func message(t threshold, o observation, l layout, c candidate) (text string, annotations map[string]string) {
	name := t.signal.resource()
	var b strings.Builder
	fmt.Fprintf(&b, "The node was low on resource: %v. ", name)
	available := resource.NewQuantity(o.available, formatOf(name))
	fmt.Fprintf(&b, "Threshold quantity: %v, available: %v. ", t.value.text(o.capacity), available)
	annotations = map[string]string{}

	if name == v1.ResourceMemory && resourcehelper.IsPodLevelResourcesSet(c.pod) {
		if request, ok := c.pod.Spec.Resources.Requests[name]; ok {
			used := resource.NewQuantity(c.used, resource.BinarySI)
			fmt.Fprintf(&b, "Pod %s was using %s, request is %s, has larger consumption of %v. ", c.pod.Name, used, &request, name)
			annotations[offendingPod] = c.pod.Name
			annotations[offendingPodUsage] = used.String()
		}
	}

	var names, usages []string
	for i := range c.usage.Containers {
		u := &c.usage.Containers[i]
		used, known := containerUsage(name, u)
		request, hasSpec := requestOf(c.pod, u.Name, name)
		overRequest := known && used > request.Value()
		if !hasSpec || !overRequest {
			continue
		}
		text := resource.NewQuantity(used, resource.BinarySI).String()
		fmt.Fprintf(&b, "Container %s was using %s, request is %s, has larger consumption of %v. ", u.Name, text, &request, name)
		names = append(names, u.Name)
		usages = append(usages, text)
	}

	if t.signal.isDisk() {
		items := onDisk(t.signal, l, &c.usage)
		b.WriteString(describeItems(name, items))
	}
	annotations[offendingContainers] = strings.Join(names, ",")
	annotations[offendingContainersUsage] = strings.Join(usages, ",")
	annotations[starvedResource] = string(name)
	return b.String(), annotations
}

// text formats an amount as configured or, for a percentage, as the resulting quantity.
func (a amount) text(capacity int64) string {
	if a.quantity != nil {
		return a.quantity.String()
	}
	return resource.NewQuantity(a.of(capacity), resource.BinarySI).String()
}

func formatOf(name v1.ResourceName) resource.Format {
	if name == inodes || name == pids {
		return resource.DecimalSI
	}
	return resource.BinarySI
}

// containerUsage returns a container's memory or disk usage in bytes. Other resources are never
// known per container.
func containerUsage(name v1.ResourceName, u *stats.ContainerStats) (used int64, known bool) {
	hasMemory := u.Memory != nil && u.Memory.WorkingSetBytes != nil
	hasRootfs := u.Rootfs != nil && u.Rootfs.UsedBytes != nil
	hasLogs := u.Logs != nil && u.Logs.UsedBytes != nil
	hasDisk := hasRootfs && hasLogs
	switch {
	case name == v1.ResourceMemory && hasMemory:
		return value(u.Memory.WorkingSetBytes), true
	case name == v1.ResourceEphemeralStorage && hasDisk:
		return value(u.Rootfs.UsedBytes) + value(u.Logs.UsedBytes), true
	}
	return 0, false
}

// requestOf returns a container's request for a resource. It reports false for an ephemeral
// container, which cannot have requests and is never blamed.
func requestOf(pod *v1.Pod, container string, name v1.ResourceName) (resource.Quantity, bool) {
	for _, list := range [][]v1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		for i := range list {
			if list[i].Name == container {
				return list[i].Resources.Requests[name], true
			}
		}
	}
	return resource.Quantity{}, false
}
