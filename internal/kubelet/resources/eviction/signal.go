package eviction

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
)

// A Signal is upstream's name for the available amount of a node resource.
type Signal string

// The eviction signals.
const (
	MemoryAvailable            Signal = "memory.available"            // bytes: host memory minus its working set
	AllocatableMemoryAvailable Signal = "allocatableMemory.available" // bytes: allocatable memory minus the working set of all pods
	NodeFSAvailable            Signal = "nodefs.available"            // bytes on the filesystem of volumes and logs
	NodeFSInodesFree           Signal = "nodefs.inodesFree"
	ImageFSAvailable           Signal = "imagefs.available" // bytes on the filesystem of images
	ImageFSInodesFree          Signal = "imagefs.inodesFree"
	ContainerFSAvailable       Signal = "containerfs.available" // bytes on the filesystem of writable layers
	ContainerFSInodesFree      Signal = "containerfs.inodesFree"
	PIDAvailable               Signal = "pid.available" // process IDs
)

// signals lists all signals, most urgent first. As upstream, memory precedes all others.
var signals = []Signal{
	MemoryAvailable, AllocatableMemoryAvailable,
	NodeFSAvailable, NodeFSInodesFree, ImageFSAvailable, ImageFSInodesFree, ContainerFSAvailable, ContainerFSInodesFree,
	PIDAvailable,
}

// Resource names that appear only in signals and messages.
const (
	inodes v1.ResourceName = "inodes"
	pids   v1.ResourceName = "pids"
)

// resource returns the resource that a signal measures.
func (s Signal) resource() v1.ResourceName {
	switch s {
	case MemoryAvailable, AllocatableMemoryAvailable:
		return v1.ResourceMemory
	case NodeFSInodesFree, ImageFSInodesFree, ContainerFSInodesFree:
		return inodes
	case PIDAvailable:
		return pids
	default:
		return v1.ResourceEphemeralStorage
	}
}

// condition returns the node condition that a signal's thresholds cause.
func (s Signal) condition() v1.NodeConditionType {
	switch s.resource() {
	case v1.ResourceMemory:
		return v1.NodeMemoryPressure
	case pids:
		return v1.NodePIDPressure
	default:
		return v1.NodeDiskPressure
	}
}

func (s Signal) isDisk() bool { return s.condition() == v1.NodeDiskPressure }

// urgency returns a signal's sort key; lower is more urgent.
func (s Signal) urgency() int { return slices.Index(signals, s) }

// An observation is one reading of a signal.
type observation struct {
	available, capacity int64
	at                  time.Time
}

// observations contains the readings of one round. A signal that could not be read is absent and never
// acted on.
type observations map[Signal]observation

// A layout records which of nodefs, imagefs and containerfs are the same filesystem.
type layout struct {
	imagesWithVolumes bool // imagefs is nodefs
	layersWithVolumes bool // containerfs is nodefs
	layersWithImages  bool // containerfs is imagefs
}

// contains reports which pod data is on the filesystem of a signal: logs and volumes (local), and
// writable layers.
func (l layout) contains(s Signal) (local, layers bool) {
	switch s {
	case NodeFSAvailable, NodeFSInodesFree:
		return true, l.layersWithVolumes
	case ImageFSAvailable, ImageFSInodesFree:
		return l.imagesWithVolumes, l.layersWithImages
	default:
		return l.layersWithVolumes, true
	}
}

// canonical returns the most urgent signal that measures the same amount as s.
func (l layout) canonical(s Signal) Signal {
	if !s.isDisk() {
		return s
	}
	node, images := NodeFSAvailable, ImageFSAvailable
	if s.resource() == inodes {
		node, images = NodeFSInodesFree, ImageFSInodesFree
	}
	if local, _ := l.contains(s); local {
		return node
	}
	if l.containsImages(s) {
		return images
	}
	return s
}

// containsImages reports whether images are on the filesystem of a signal.
func (l layout) containsImages(s Signal) bool {
	switch s {
	case NodeFSAvailable, NodeFSInodesFree:
		return l.imagesWithVolumes
	case ImageFSAvailable, ImageFSInodesFree:
		return true
	default:
		return l.layersWithImages
	}
}
