package podvolumes

import (
	"errors"
	"time"
)

// ErrNoUsage is returned when measuring a volume that occupies no space, such as a hostPath in
// /proc.
var ErrNoUsage = errors.New("the volume is on a filesystem that reports no size")

// A Method is the way in which a volume's usage was measured.
type Method string

// The methods, in order of preference.
const (
	ByDriver     Method = "driver"     // reported by the CSI driver
	ByQuota      Method = "quota"      // accounted by a filesystem quota
	ByFilesystem Method = "filesystem" // the volume is an entire filesystem
	ByDevice     Method = "device"     // a block device: only its size is known
	ByWalk       Method = "walk"       // summed over a directory walk
)

// Usage is a volume's usage and capacity. Unknown values are nil.
type Usage struct {
	Method         Method  `json:"method"`
	Driver         string  `json:"driver,omitempty"` // the reporting driver, with ByDriver
	CapacityBytes  *uint64 `json:"capacityBytes,omitempty"`
	AvailableBytes *uint64 `json:"availableBytes,omitempty"`
	UsedBytes      *uint64 `json:"usedBytes,omitempty"`
	Inodes         *uint64 `json:"inodes,omitempty"`
	InodesFree     *uint64 `json:"inodesFree,omitempty"`
	InodesUsed     *uint64 `json:"inodesUsed,omitempty"`

	// Walked is the time that a walk's result describes. A walk takes time, and its result may be reused.
	Walked time.Time `json:"-"`

	// Abnormal is the volume condition that the driver reports; empty if healthy.
	Abnormal *string `json:"abnormal,omitempty"`
}

// Within caps the capacity and the available space at limit bytes, for a volume with a size limit
// on a larger filesystem.
func (u Usage) Within(limit uint64) Usage {
	if u.CapacityBytes != nil && *u.CapacityBytes <= limit {
		return u
	}
	u.CapacityBytes = &limit
	if u.UsedBytes != nil {
		left := limit - min(*u.UsedBytes, limit)
		if u.AvailableBytes != nil {
			left = min(left, *u.AvailableBytes)
		}
		u.AvailableBytes = &left
	}
	return u
}

// A Measurement is the latest known usage of one pod volume.
type Measurement struct {
	Name string // the volume's name in the pod's spec
	Usage
	Time  time.Time // when it was measured
	Stale bool      // the latest attempt to measure again has failed or hangs
	// Claim is the name of the volume's claim in the pod's namespace, if any.
	Claim string
	// Unenforced is set if the capacity is the size of the claim, which writes can exceed.
	Unenforced bool
	// Ephemeral is set if the volume counts toward the pod's ephemeral storage: it stores the pod's
	// own data on the node's disk.
	Ephemeral bool
	Source    string // field name of the volume's source, such as emptyDir or configMap
}

// AsOf returns the time up to which the measurement includes every write.
func (m *Measurement) AsOf() time.Time {
	if m.Walked.IsZero() {
		return m.Time
	}
	return m.Walked
}
