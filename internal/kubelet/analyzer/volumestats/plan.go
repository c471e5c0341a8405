package volumestats

import (
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

const (
	stalePeriods     = 3  // stats older than this many periods are stale
	retentionPeriods = 10 // stats older than this many periods are dropped

	// idleFactor spaces out slow measurements. A volume is not measured again for idleFactor times the
	// duration of its last measurement, so walking millions of files uses at most a tenth of a CPU.
	idleFactor = 10
)

// nextAt returns when to measure a pod's volume again after a measurement that lasted took. The
// time is in the volume's slot of the period (see [notify.Slot]), at least half a period from now.
func nextAt(uid types.UID, now time.Time, took, period time.Duration) time.Time {
	rest := max(period/2, idleFactor*took)
	return notify.Slot(string(uid), now.Add(rest), period)
}

// slotOf returns the key of a volume's slot in the period. The pods that use one claim or hostPath have the same
// slot for it, so that they share its measurement.
func slotOf(pod *v1.Pod, v *v1.Volume) types.UID {
	switch {
	case v.HostPath != nil:
		return types.UID(v.HostPath.Path)
	case v.PersistentVolumeClaim != nil:
		return types.UID(pod.Namespace + "/" + v.PersistentVolumeClaim.ClaimName)
	default:
		return pod.UID
	}
}

// isEphemeral reports whether a volume counts toward the pod's ephemeral storage. The list is
// upstream's.
func isEphemeral(v *v1.Volume) bool {
	isDiskEmptyDir := v.EmptyDir != nil && v.EmptyDir.Medium == v1.StorageMediumDefault
	return isDiskEmptyDir || v.ConfigMap != nil || v.GitRepo != nil
}

// withSizeLimit returns usage with the volume's sizeLimit, if it has one, as the capacity.
func withSizeLimit(v *v1.Volume, usage podvolumes.Usage) podvolumes.Usage {
	limit := podvolumes.DiskLimit(v)
	if limit == nil || usage.CapacityBytes == nil {
		return usage
	}
	return usage.Within(uint64(limit.Value())) // DiskLimit is positive
}

// withClaimSize gives a directory on a larger filesystem the size of its claim as its capacity.
// A size of 0 changes nothing.
func withClaimSize(m podvolumes.Measurement, size int64) podvolumes.Measurement {
	isDirectory := m.Method == podvolumes.ByWalk || m.Method == podvolumes.ByQuota
	sizesKnown := size > 0 && m.CapacityBytes != nil
	if !isDirectory || !sizesKnown {
		return m
	}
	limit := uint64(size)
	// If a quota enforces the size, the measured capacity is already the size, rounded up to whole
	// blocks. The margin of 1% allows for that rounding.
	m.Unenforced = *m.CapacityBytes > limit+limit/100
	m.Usage = m.Within(limit)
	return m
}

// kindOf returns the name of the field that sets the source of a volume, or "other".
func kindOf(v *v1.Volume) string {
	switch {
	case v.EmptyDir != nil:
		return "emptyDir"
	case v.HostPath != nil:
		return "hostPath"
	case v.ConfigMap != nil:
		return "configMap"
	case v.Secret != nil:
		return "secret"
	case v.Projected != nil:
		return "projected"
	case v.DownwardAPI != nil:
		return "downwardAPI"
	case v.PersistentVolumeClaim != nil:
		return "persistentVolumeClaim"
	case v.Ephemeral != nil:
		return "ephemeral"
	case v.NFS != nil:
		return "nfs"
	case v.CSI != nil:
		return "csi"
	case v.Image != nil:
		return "image"
	}
	return "other"
}
