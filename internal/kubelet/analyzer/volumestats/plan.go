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

	// idleFactor is how many times the duration of a measurement a volume rests before the next
	// one, so that walking millions of files uses at most a tenth of a CPU.
	idleFactor = 10
)

// nextAt returns when to measure a pod's volume again after a measurement that lasted took: in the
// pod's slot of the period, at least half a period from now.
func nextAt(uid types.UID, now time.Time, took, period time.Duration) time.Time {
	rest := max(period/2, idleFactor*took)
	return notify.Slot(string(uid), now.Add(rest), period)
}

// claimOf returns the name of the PersistentVolumeClaim behind a volume, including the generated
// claim of a generic ephemeral volume, or "".
func claimOf(pod *v1.Pod, v *v1.Volume) string {
	switch {
	case v.PersistentVolumeClaim != nil:
		return v.PersistentVolumeClaim.ClaimName
	case v.Ephemeral != nil:
		return pod.Name + "-" + v.Name
	}
	return ""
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
	return usage.Within(uint64(limit.Value())) //nolint:gosec // DiskLimit is positive
}

// withClaimSize gives a directory on a larger filesystem the size of its claim, which may be 0 for
// none. A quota is already the capacity, rounded up to whole blocks.
func withClaimSize(m podvolumes.Measurement, size int64) podvolumes.Measurement {
	isDirectory := m.Method == podvolumes.ByWalk || m.Method == podvolumes.ByQuota
	sizesKnown := size > 0 && m.CapacityBytes != nil
	if !isDirectory || !sizesKnown {
		return m
	}
	limit := uint64(size)
	m.Unenforced = *m.CapacityBytes > limit+limit/100
	m.Usage = m.Within(limit)
	return m
}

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
