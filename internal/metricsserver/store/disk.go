package store

import (
	"slices"
	"time"
)

// Disk is what a node and its pods use of storage. It is immutable once stored.
type Disk struct {
	Received time.Time  // by our clock
	Node     Filesystem // the one that holds ephemeral storage
	Pods     []PodDisk  // sorted by namespace and name, without duplicates
}

// A Filesystem is the usage of a filesystem or of a part of one. Any figure may be Unknown.
type Filesystem struct {
	UsedBytes, CapacityBytes, AvailableBytes int64
	InodesUsed, Inodes, InodesFree           int64
}

// A PodDisk is what one pod uses of storage.
type PodDisk struct {
	Namespace, Name string
	// EphemeralBytes counts writable layers, logs and local volumes; it may be Unknown.
	EphemeralBytes int64
	Containers     []ContainerDisk // sorted by name
	Volumes        []Volume        // sorted by name
}

// A ContainerDisk is the ephemeral storage of a container: its writable layer and logs.
type ContainerDisk struct {
	Name           string
	EphemeralBytes int64
}

// A Volume is a persistent volume as one pod has it mounted.
type Volume struct {
	Name      string    // in the pod's spec
	Claim     string    // in the pod's namespace
	Timestamp time.Time // when the kubelet measured it
	Filesystem
}

// Pod returns a pod's storage, or nil if there is no figure. d may be nil.
func (d *Disk) Pod(namespace, name string) *PodDisk {
	if d == nil {
		return nil
	}
	i, ok := slices.BinarySearchFunc(d.Pods, name, func(p PodDisk, name string) int {
		return ComparePods(p.Namespace, p.Name, namespace, name)
	})
	if !ok {
		return nil
	}
	return &d.Pods[i]
}
