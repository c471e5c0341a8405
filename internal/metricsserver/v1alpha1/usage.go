package v1alpha1

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Absent explains the values that are missing from an object. Its keys are JSON field names, such as
// "usage", "network" or "history".
type Absent map[string]string

// Resources are requests, limits or a node's allocatable resources. Zero means not set.
type Resources struct {
	CPU    int64 `json:"cpuNanoCores,omitempty"`
	Memory int64 `json:"memoryBytes,omitempty"`
}

// Usage is CPU and memory in use.
type Usage struct {
	CPU    int64 `json:"cpuNanoCores"` // the mean over the window
	Memory int64 `json:"memoryBytes"`  // the working set
}

// A Measurement is the latest Usage of a node, pod or container. It is zero if there is none.
type Measurement struct {
	Timestamp metav1.Time     `json:"timestamp,omitzero"`
	Window    metav1.Duration `json:"window,omitzero"`
	Usage     *Usage          `json:"usage,omitempty"`
}

// Activity is the disk I/O and CPU throttling of a pod, or of several, between the last two samples.
// Only Holdfast's kubelet reports it.
type Activity struct {
	DiskRead    *int64 `json:"diskReadBytesPerSecond,omitempty"`
	DiskWritten *int64 `json:"diskWrittenBytesPerSecond,omitempty"`
	// Throttled is the share of CPU periods in which a container used up its limit, in hundredths of a
	// percent. It is nil if no container has a CPU limit.
	Throttled *int64 `json:"cpuThrottledBasisPoints,omitempty"`
}

// Details are the stats that a list contains only with [ParamDetails].
type Details struct {
	RSSBytes *int64    `json:"rssBytes,omitempty"`
	Network  *Network  `json:"network,omitempty"` // never set for a container
	Pressure *Pressure `json:"pressure,omitempty"`
}

// Network is the mean traffic over a window.
type Network struct {
	Timestamp metav1.Time     `json:"timestamp"`
	Window    metav1.Duration `json:"window"`
	Receive   int64           `json:"receiveBytesPerSecond"`
	Transmit  int64           `json:"transmitBytesPerSecond"`
}

// Pressure is the percentage of the last minute in which some task was stalled, waiting for a
// resource. A pod's is the highest of its containers'.
type Pressure struct {
	CPU    *float64 `json:"cpuPercent,omitempty"`
	Memory *float64 `json:"memoryPercent,omitempty"`
	IO     *float64 `json:"ioPercent,omitempty"`
}

// NodeUsage is the usage of a node. It has the node's name and labels. Every node has one, with
// Absent["usage"] if the node is not measured.
type NodeUsage struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	NodeStats         `json:",inline"`
}

// NodeStats is the content of a NodeUsage.
type NodeStats struct {
	Measurement `json:",inline"`
	Allocatable Resources `json:"allocatable,omitzero"`
	// Pods counts the node's pending and running pods, and Requests is the sum of their requests.
	Pods     int       `json:"pods"`
	Requests Resources `json:"requests,omitzero"`
	// Filesystem is the one that holds ephemeral storage. It is served with the Details.
	Filesystem *Filesystem `json:"filesystem,omitempty"`
	Details    `json:",inline"`
	// History has CPU, Memory and Used. Used is the space used on the Filesystem.
	History *History `json:"history,omitempty"`
	Absent  Absent   `json:"absent,omitempty"`
}

// Filesystem is the usage of a node's filesystem.
type Filesystem struct {
	Timestamp      metav1.Time `json:"timestamp"`
	UsedBytes      int64       `json:"usedBytes"`
	CapacityBytes  int64       `json:"capacityBytes"`
	AvailableBytes int64       `json:"availableBytes"`
	Growth         *Growth     `json:"growth,omitempty"`
}

// PodUsage is the usage of a pod. It has the pod's name and labels. Every pending or running pod
// that is bound to a node has one, with Absent["usage"] if the pod is not measured.
type PodUsage struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	PodStats          `json:",inline"`
}

// PodStats is the content of a PodUsage.
type PodStats struct {
	NodeName    string          `json:"nodeName"`
	Phase       corev1.PodPhase `json:"phase"` // Pending while the pod initializes
	Workload    Workload        `json:"workload"`
	Measurement `json:",inline"`
	Activity    `json:",inline"`
	// Requests is what the scheduler reserves. Limits is the pod-level limit, or else that of the
	// containers that can still run; there is none if one of them has none. Both are from the spec.
	Requests   Resources `json:"requests,omitzero"`
	Limits     Resources `json:"limits,omitzero"`
	Details    `json:",inline"`
	Containers []ContainerStats `json:"containers,omitempty"` // served with the Details; init containers first
	// History has CPU, Memory and the fields of the Activity.
	History *History `json:"history,omitempty"`
	Absent  Absent   `json:"absent,omitempty"`
}

// ContainerStats is the usage of one container in a pod's spec.
type ContainerStats struct {
	Name        string `json:"name"`
	Init        bool   `json:"init,omitempty"` // also set for a sidecar
	Measurement `json:",inline"`
	Requests    Resources `json:"requests,omitzero"`
	Limits      Resources `json:"limits,omitzero"`
	Details     `json:",inline"`
	// History has CPU and Memory.
	History *History `json:"history,omitempty"`
	Absent  Absent   `json:"absent,omitempty"`
}

// A Workload is the controller of a pod. It is the Deployment for the pods of a Deployment's
// ReplicaSet, and the Pod itself for a static pod or one without a controller.
type Workload struct {
	Kind string `json:"kind"`
	Name string `json:"name"`
}

// String returns the form that kubectl accepts, such as "deployment/web".
func (w Workload) String() string { return strings.ToLower(w.Kind) + "/" + w.Name }

// ResourceName returns the name of the workload's WorkloadUsage, such as "deployment.web".
func (w Workload) ResourceName() string { return strings.ToLower(w.Kind) + "." + w.Name }

// WorkloadUsage is the total usage of a workload's pods. Its name is the workload's kind in lower
// case, a dot and the workload's name: "deployment.web". It has no labels: selectors choose the pods
// that are counted.
type WorkloadUsage struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Totals            `json:",inline"`
}

// NamespaceUsage is the total usage of a namespace's pods. It is in the namespace whose name it has,
// so that a Role can grant access. Selectors choose the pods that are counted.
type NamespaceUsage struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Totals            `json:",inline"`
}

// Totals are sums over pods. Usage, Requests and Limits all cover the same MeasuredPods, so that
// their ratios are true. There is no limit for a resource if one of those pods has none.
type Totals struct {
	Workload     Workload `json:"workload,omitzero"` // zero for a namespace
	Pods         int      `json:"pods"`
	MeasuredPods int      `json:"measuredPods"`
	Usage        *Usage   `json:"usage,omitempty"`
	Activity     `json:",inline"`
	Requests     Resources `json:"requests,omitzero"`
	Limits       Resources `json:"limits,omitzero"`
	// History is set only for a workload. It covers all pods of the workload, regardless of the selectors.
	History *History `json:"history,omitempty"`
	Absent  Absent   `json:"absent,omitempty"`
}
