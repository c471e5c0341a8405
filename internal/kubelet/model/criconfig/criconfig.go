// Package criconfig translates a pod into the runtime's inputs: the CRI configuration of its
// sandbox and containers, their environment, the hosts file, the DNS settings, and paths under the
// kubelet's root directory.
//
// All functions are pure: they depend only on the pod, the [Node] and the objects that the caller
// provides, perform no I/O, and are safe for concurrent use. They never modify their arguments, and
// the caller owns the results.
package criconfig

import (
	"net/netip"
	"time"

	v1 "k8s.io/api/core/v1"
)

// A Node contains the node properties that a pod's configuration depends on.
type Node struct {
	Name string
	IPs  []string // primary first; status.hostIP fails if empty
	// ExternalCloud is set if a cloud controller assigns the node's addresses. That controller may be a pod on the
	// host's network, so such a pod does not wait for its own address.
	ExternalCloud bool

	// Allocatable is the value of a resourceFieldRef to a limit that the container does not set.
	Allocatable v1.ResourceList
	// MemoryCapacity is the host's memory in bytes, used for OOM scores. If zero, burstable
	// containers get the highest score of their class.
	MemoryCapacity int64
	// CgroupV2 is set if all controllers are on the unified hierarchy.
	CgroupV2 bool
	// SingleProcessOOMKill makes an OOM kill hit one process instead of the whole container, as is
	// always the case with cgroup v1.
	SingleProcessOOMKill bool
	// LimitedSwap gives each container a swap limit, as swapBehavior: LimitedSwap does. It requires
	// cgroup v2 with swap accounting.
	LimitedSwap bool
	// NoSwap creates each container with a swap limit of zero, unless LimitedSwap is set. It has the
	// same requirements.
	NoSwap bool
	// SwapCapacity is the host's swap space in bytes.
	SwapCapacity int64
	// NoCPUQuota leaves CPU limits unenforced, as cpuCFSQuota: false does.
	NoCPUQuota bool
	// CPUPeriod is the CFS period. Default 100 ms.
	CPUPeriod time.Duration
	// CPUSets, if not nil, returns the CPUs of a pod's containers.
	CPUSets func(*v1.Pod) CPUSets

	// SeccompDefault applies RuntimeDefault to containers that specify no profile; otherwise they
	// are unconfined.
	SeccompDefault bool
	// SeccompDir contains the localhost profiles. The runtime refuses to start a container whose
	// profile is missing.
	SeccompDir string

	// DefaultSysctls apply to each pod that has its own namespace for them, unless the pod sets another value.
	DefaultSysctls map[string]string

	// HiddenPaths are host-specific paths to mask in addition to the default ones, unless procMount
	// is Unmasked.
	HiddenPaths []string

	// ServiceHost and ServicePort are the API server's address in KUBERNETES_SERVICE_HOST and
	// _PORT. If empty, the Service "kubernetes" is used, if it exists.
	ServiceHost string
	ServicePort string
	// APIClusterIP, if not nil, returns the cluster IP of the Service "kubernetes", or the zero value if a
	// pod cannot reach it. The Service's variables then replace those of ServiceHost and ServicePort, except the
	// variables that have ServicePort in their names.
	APIClusterIP func(hostNetwork bool) netip.Addr

	ClusterDomain string   // such as cluster.local; may be empty
	ClusterDNS    []string // if empty, ClusterFirst falls back to Default
	HostDNS       DNS      // the node's resolv.conf

	PodLogs string // the pod logs directory

	// RuntimeVersion is the runtime's name and version, such as containerd://2.2.1, or empty if
	// unknown.
	RuntimeVersion string

	// Handlers lists the runtime's handlers and their features. A handler that is not listed has no
	// optional features.
	Handlers []v1.NodeRuntimeHandler
}

// SupportsRecursiveReadOnly reports whether the named runtime handler supports recursive read-only
// mounts.
func (n *Node) SupportsRecursiveReadOnly(name string) bool {
	return isTrue(n.handler(name).RecursiveReadOnlyMounts)
}

// supportsUserNamespaces reports whether the named runtime handler supports user namespaces.
func (n *Node) supportsUserNamespaces(name string) bool {
	return isTrue(n.handler(name).UserNamespaces)
}

func (n *Node) handler(name string) v1.NodeRuntimeHandlerFeatures {
	for _, h := range n.Handlers {
		if h.Name == name && h.Features != nil {
			return *h.Features
		}
	}
	return v1.NodeRuntimeHandlerFeatures{}
}

func (n *Node) cpuPeriod() time.Duration {
	if n.CPUPeriod == 0 {
		return 100 * time.Millisecond
	}
	return n.CPUPeriod
}

// A Warning is a problem to report as an event; it does not prevent the pod from running.
type Warning struct {
	Reason  string
	Message string
}

// Containers returns pointers to the pod's init and regular containers, in spec order.
func Containers(pod *v1.Pod) []*v1.Container {
	all := make([]*v1.Container, 0, len(pod.Spec.InitContainers)+len(pod.Spec.Containers))
	for i := range pod.Spec.InitContainers {
		all = append(all, &pod.Spec.InitContainers[i])
	}
	for i := range pod.Spec.Containers {
		all = append(all, &pod.Spec.Containers[i])
	}
	return all
}

// Container returns the pod's init, regular or ephemeral container with the given name, or nil. For
// an ephemeral container it returns the common fields.
func Container(pod *v1.Pod, name string) *v1.Container {
	for _, c := range Containers(pod) {
		if c.Name == name {
			return c
		}
	}
	for i := range pod.Spec.EphemeralContainers {
		if c := &pod.Spec.EphemeralContainers[i]; c.Name == name {
			return (*v1.Container)(&c.EphemeralContainerCommon)
		}
	}
	return nil
}

// IsSidecar reports whether an init container is restartable, that is, continues to run beside the regular
// containers.
func IsSidecar(c *v1.Container) bool {
	return c.RestartPolicy != nil && *c.RestartPolicy == v1.ContainerRestartPolicyAlways
}
