package store

import "github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"

// A kubelet does not report which volumes are on one filesystem. This file infers that from the
// bytes and inodes that it reports.

// ownInodes is how many inodes a filesystem uses for itself, at most.
const ownInodes = 32

// LimitOf returns the kind of filesystem that a volume shares with other data, if that data leaves the volume
// less space than its capacity. Otherwise it returns "".
func (d *Disk) LimitOf(v *Filesystem) v1alpha1.Limit {
	switch {
	case !v.isCrowded():
		return ""
	case v.CapacityBytes <= d.Node.CapacityBytes && v.Resembles(&d.Node):
		return v1alpha1.NodeFilesystem
	default:
		return v1alpha1.SharedFilesystem
	}
}

// isCrowded reports whether data outside a volume takes a part of the volume's capacity, or most of its
// inodes.
func (f *Filesystem) isCrowded() bool {
	if min(f.UsedBytes, f.AvailableBytes) == Unknown || f.CapacityBytes <= 0 {
		return false
	}
	othersBytes := f.CapacityBytes - f.UsedBytes - f.AvailableBytes
	if f.Inodes <= 0 || min(f.InodesUsed, f.InodesFree) == Unknown {
		return othersBytes > f.CapacityBytes/10 // A filesystem reserves less than a tenth.
	}
	switch othersInodes := f.Inodes - f.InodesUsed - f.InodesFree; {
	case othersInodes == 0:
		// Every file on the filesystem belongs to the volume.
		return false
	case othersInodes <= ownInodes:
		return othersBytes > f.CapacityBytes/10
	default:
		othersTakeSpace := othersBytes > f.CapacityBytes/100
		othersTakeInodes := f.InodesFree < f.Inodes/10 && othersInodes > f.InodesUsed
		return othersTakeSpace || othersTakeInodes
	}
}

// Resembles reports whether two measurements of one node, taken within a minute or two, can be of the
// same filesystem. Some filesystems add inodes as they fill.
func (f *Filesystem) Resembles(other *Filesystem) bool {
	within := func(a, b, tolerance int64) bool { return max(a-b, b-a) <= tolerance }
	sameSpace := within(f.AvailableBytes, other.AvailableBytes, max(f.CapacityBytes, other.CapacityBytes)/10)
	lacksInodes := f.InodesFree < f.Inodes/10
	sameInodes := within(f.Inodes, other.Inodes, max(f.Inodes, 0)/100)
	return sameInodes && (sameSpace || lacksInodes)
}
