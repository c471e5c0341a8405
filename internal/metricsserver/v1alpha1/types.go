// Package v1alpha1 holds the types of the API group metrics.holdfast.dev: what the metrics
// server knows beyond metrics.k8s.io. All are read-only, in JSON and YAML.
//
// Each kind is its metadata and one embedded struct, which the server encodes by itself.
package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The group, its version, and where it is served.
const (
	Group   = "metrics.holdfast.dev"
	Version = "v1alpha1"
	Path    = "/apis/" + Group + "/" + Version
)

// The resources.
const (
	Volumes     = "volumemetrics"
	PodStorage  = "podstoragemetrics"
	NodeScrapes = "nodescrapes"
)

// A List is a list of any of the kinds.
type List[T any] struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`
	Items           []T `json:"items"`
}

// VolumeMetrics is the usage of a persistent volume that a running pod has mounted. It has
// the namespace and name of the claim, and the labels of the first pod in Mounts.
type VolumeMetrics struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	VolumeUsage       `json:",inline"`
}

// VolumeUsage is the newest measurement of a volume. What the kubelet does not tell is nil:
// of a block volume, all but the capacity.
type VolumeUsage struct {
	Timestamp      metav1.Time `json:"timestamp"`
	UsedBytes      *int64      `json:"usedBytes,omitempty"`
	CapacityBytes  *int64      `json:"capacityBytes,omitempty"`
	AvailableBytes *int64      `json:"availableBytes,omitempty"`
	InodesUsed     *int64      `json:"inodesUsed,omitempty"`
	Inodes         *int64      `json:"inodes,omitempty"`
	InodesFree     *int64      `json:"inodesFree,omitempty"`
	Mounts         []Mount     `json:"mounts"` // sorted by pod
}

// A Mount is one pod's use of a volume.
type Mount struct {
	PodName    string `json:"podName"`
	VolumeName string `json:"volumeName"` // in the pod's spec
	NodeName   string `json:"nodeName"`
}

// PodStorageMetrics is the ephemeral storage of the pod whose name and labels it has.
type PodStorageMetrics struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	PodStorageUsage   `json:",inline"`
}

// PodStorageUsage is what a pod takes of its node's disk.
type PodStorageUsage struct {
	Timestamp metav1.Time `json:"timestamp"`
	NodeName  string      `json:"nodeName"`
	// UsedBytes counts writable layers, logs and local volumes such as emptyDir.
	UsedBytes  int64              `json:"usedBytes"`
	Containers []ContainerStorage `json:"containers,omitempty"`
}

// ContainerStorage is what a container's writable layer and logs take.
type ContainerStorage struct {
	Name      string `json:"name"`
	UsedBytes int64  `json:"usedBytes"`
}

// NodeScrape is how scraping goes for the node whose name and labels it has.
type NodeScrape struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	ScrapeResult      `json:",inline"`
}

// ScrapeResult is the content of a NodeScrape.
type ScrapeResult struct {
	Status ScrapeStatus `json:"status"`
}
