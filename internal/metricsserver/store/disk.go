package store

import (
	"slices"
	"time"
)

// Disk is the storage usage of a node and its pods. It is immutable once stored.
type Disk struct {
	Received time.Time  // by the server's clock
	Node     Filesystem // the filesystem that holds ephemeral storage
	Pods     []PodDisk  // sorted by namespace and name, without duplicates
}

// A Filesystem is the usage of a filesystem or part of one. Any value may be Unknown.
type Filesystem struct {
	UsedBytes, CapacityBytes, AvailableBytes int64
	InodesUsed, Inodes, InodesFree           int64
}

// A PodDisk is the storage usage of one pod.
type PodDisk struct {
	Namespace, Name string
	// EphemeralBytes counts writable layers, logs and local volumes; it may be Unknown.
	EphemeralBytes int64
	// EphemeralTime is when the kubelet measured the oldest part of EphemeralBytes, in Unix milliseconds.
	// It is zero if the kubelet does not report that.
	EphemeralTime int64
	Containers    []ContainerDisk // sorted by name
	Volumes       []Volume        // sorted by name
}

// A ContainerDisk is the ephemeral storage of a container: its writable layer and logs.
type ContainerDisk struct {
	Name           string
	EphemeralBytes int64
}

// A Volume is a persistent volume as mounted by one pod.
type Volume struct {
	Name      string    // the volume's name in the pod's spec
	Claim     string    // the name of a claim in the pod's namespace
	Timestamp time.Time // when the kubelet measured it
	Filesystem
}

// Pod returns a pod's storage usage, or nil if there is none. d may be nil.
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
