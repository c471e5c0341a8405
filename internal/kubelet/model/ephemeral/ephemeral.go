// Package ephemeral describes the disk space that a pod uses where neither the container runtime nor
// a walk of its volumes and logs sees it. It contains only types and pure functions.
package ephemeral

import (
	"time"

	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// A Layout describes where a running container can write, as far as the runtime reports it.
type Layout struct {
	// PID is the ID of the container's first process, or 0 if it is unknown.
	PID   int
	Binds []Bind
}

// A Bind is a writable bind mount.
type Bind struct{ HostPath, ContainerPath string }

// An Amount is a quantity of disk space.
type Amount struct{ Bytes, Inodes uint64 }

// Plus returns the sum of a and b.
func (a Amount) Plus(b Amount) Amount { return Amount{a.Bytes + b.Bytes, a.Inodes + b.Inodes} }

// Usage is one measurement of a pod. The zero value adds nothing to any other stats.
type Usage struct {
	Time  time.Time
	Files []File
	// ImageVolumes lists, by container ID, the directories that the runtime created for an image's
	// VOLUME instructions.
	ImageVolumes map[string]Amount
	Declared     []DeclaredVolume // the same directories, one by one
	Deleted      []DeletedFile
}

// A DeclaredVolume is the directory that the runtime created for one VOLUME instruction of an image.
type DeclaredVolume struct {
	Container string // its name
	Bind
	Amount
	// Written indicates that the container has added to what the image had there.
	Written bool
}

// A File is a file that the kubelet or the runtime mounts into a pod's containers.
type File struct {
	Name    string // for messages, such as /etc/hosts
	Runtime bool   // it is on the runtime's filesystem rather than the kubelet's
	Amount
}

// A DeletedFile has no name any more, but occupies space because a process has it open or mapped.
// Either Volume or ContainerID is set.
type DeletedFile struct {
	Volume      string // the emptyDir that contains it
	ContainerID string // the container whose writable layer or image volume contains it
	Bytes       uint64
	Since       time.Time // when it was first seen deleted
}

// Layer returns the runtime's stats of a container's writable layer plus its image volumes and
// deleted files.
func (u *Usage) Layer(containerID string, layer stats.FsStats) stats.FsStats {
	deleted := u.deleted(DeletedFile{ContainerID: containerID}, layer.Time.Time)
	more := deleted.Plus(u.ImageVolumes[containerID])
	layer.UsedBytes = plus(layer.UsedBytes, more.Bytes)
	layer.InodesUsed = plus(layer.InodesUsed, more.Inodes)
	return layer
}

// Volume returns m plus the volume's deleted files, if m comes from a directory walk. The other methods
// already count deleted files.
func (u *Usage) Volume(m podvolumes.Measurement) podvolumes.Measurement {
	more := u.deleted(DeletedFile{Volume: m.Name}, m.Time)
	if m.Method != podvolumes.ByWalk || more.Inodes == 0 {
		return m
	}
	m.UsedBytes = plus(m.UsedBytes, more.Bytes)
	m.InodesUsed = plus(m.InodesUsed, more.Inodes)
	if m.UsedBytes != nil && m.CapacityBytes != nil && m.AvailableBytes != nil { // the capacity may be a sizeLimit
		left := *m.CapacityBytes - min(*m.UsedBytes, *m.CapacityBytes)
		m.AvailableBytes = new(min(*m.AvailableBytes, left))
	}
	return m
}

// deleted sums the deleted files of one volume or container, which the Volume and ContainerID of place
// select. It omits the files that were deleted after the time walked, because the walk may have counted them.
func (u *Usage) deleted(place DeletedFile, walked time.Time) (sum Amount) {
	for _, f := range u.Deleted {
		if f.Volume == place.Volume && f.ContainerID == place.ContainerID && f.Since.Before(walked) {
			sum = sum.Plus(Amount{f.Bytes, 1})
		}
	}
	return sum
}

// plus returns n + more, or nil if n is unknown.
func plus(n *uint64, more uint64) *uint64 {
	if n == nil || more == 0 {
		return n
	}
	return new(*n + more)
}
