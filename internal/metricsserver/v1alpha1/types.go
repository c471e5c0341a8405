// Package v1alpha1 holds the types of the API group metrics.holdfast.dev: what the metrics server
// offers beyond metrics.k8s.io. All resources support get, list and watch, in JSON and YAML:
//
//	Path/RESOURCE[/NAME]                       nodeusages, nodescrapes
//	Path/namespaces/NAMESPACE/RESOURCE[/NAME]  the others
//	Path/RESOURCE                              the others, in all namespaces
//
// Besides label selectors and metadata.name and metadata.namespace, the namespaced resources support
// the field selector spec.nodeName. For example:
//
//	Path/podusages                                         usage, requests and limits of all pods
//	Path/podusages?sortBy=memory&top=50                    the largest 50
//	Path/podusages?names=shop/web-0,db/pg-1&series=true    two pods with the last hour
//	Path/nodeusages/n1?window=15m                          a node with details, mean and peak
//	Path/namespaces/db/volumemetrics/data?series=true      a volume with the last hour
//
// Each kind consists of its metadata and one embedded struct, which the server encodes separately.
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

	NodeUsages      = "nodeusages"
	PodUsages       = "podusages"
	WorkloadUsages  = "workloadusages"
	NamespaceUsages = "namespaceusages"
)

// The query parameters. A resource rejects those that it does not support.
const (
	// ParamWindow adds the History to nodeusages, podusages, workloadusages and volumemetrics, and
	// limits how far a Growth looks back (from 10m to an hour, the default). It is a duration of whole
	// minutes or a number of days, from 1m to 7d.
	ParamWindow = "window"
	// ParamSeries, if "true", adds the History with its buckets. The window defaults to an hour.
	ParamSeries = "series"
	// ParamDetails, if "true", adds Details, containers and the filesystem to nodeusages and
	// podusages. It defaults to true for a get and to false for a list or watch.
	ParamDetails = "details"
	// ParamNames restricts a list of the same resources to these comma-separated
	// names. In a list of all namespaces each is NAMESPACE/NAME. Unknown names are skipped.
	ParamNames = "names"
	// ParamSortBy orders a list of any of the four usages by "cpu" or "memory", descending, with
	// unmeasured objects last.
	ParamSortBy = "sortBy"
	// ParamTop cuts a list that has ParamSortBy to this many items.
	ParamTop = "top"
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

// VolumeUsage is the latest measurement of a volume. Values that the kubelet does not report are
// nil; for a block volume, that is all but the capacity.
type VolumeUsage struct {
	Timestamp      metav1.Time `json:"timestamp"`
	UsedBytes      *int64      `json:"usedBytes,omitempty"`
	CapacityBytes  *int64      `json:"capacityBytes,omitempty"`
	AvailableBytes *int64      `json:"availableBytes,omitempty"`
	InodesUsed     *int64      `json:"inodesUsed,omitempty"`
	Inodes         *int64      `json:"inodes,omitempty"`
	InodesFree     *int64      `json:"inodesFree,omitempty"`
	Mounts         []Mount     `json:"mounts"` // sorted by pod
	LimitedBy      Limit       `json:"limitedBy,omitempty"`

	Growth  *Growth  `json:"growth,omitempty"`
	History *History `json:"history,omitempty"` // only Used is set
	Absent  Absent   `json:"absent,omitempty"`
}

// A Limit says why a volume has less space available than its capacity leaves. It is inferred from
// the sizes that the kubelet reports.
type Limit string

// The limits.
const (
	NodeFilesystem   Limit = "node"       // the volume is a directory on the node's filesystem
	SharedFilesystem Limit = "filesystem" // it shares another filesystem with other data
)

// A Mount is one pod's use of a volume.
type Mount struct {
	PodName    string `json:"podName"`
	VolumeName string `json:"volumeName"` // the volume's name in the pod's spec
	NodeName   string `json:"nodeName"`
}

// PodStorageMetrics is the ephemeral storage usage of a pod. It has the pod's name and labels.
type PodStorageMetrics struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	PodStorageUsage   `json:",inline"`
}

// PodStorageUsage is a pod's usage of its node's disk.
type PodStorageUsage struct {
	Timestamp metav1.Time `json:"timestamp"`
	NodeName  string      `json:"nodeName"`
	// UsedBytes counts writable layers, logs and local volumes such as emptyDir.
	UsedBytes  int64              `json:"usedBytes"`
	Containers []ContainerStorage `json:"containers,omitempty"`
}

// ContainerStorage is the disk usage of a container's writable layer and logs.
type ContainerStorage struct {
	Name      string `json:"name"`
	UsedBytes int64  `json:"usedBytes"`
}

// NodeScrape is the scrape status of a node. It has the node's name and labels.
type NodeScrape struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	ScrapeResult      `json:",inline"`
}

// ScrapeResult is the content of a NodeScrape.
type ScrapeResult struct {
	Status ScrapeStatus `json:"status"`
}
