package csi

import (
	"context"
	"errors"
	"fmt"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// ErrNoStats is returned by Measure for a path that no CSI driver can measure.
var ErrNoStats = errors.New("no CSI driver reports stats for the volume")

// Measure queries the driver for the usage and health of the volume at path, as returned by SetUp.
// The error matches ErrNoStats if path is not a CSI volume or its driver does not report stats.
func (h *Host) Measure(ctx context.Context, path string) (podvolumes.Usage, error) {
	uid, id, ok := h.layout.owner(path)
	if !ok {
		return podvolumes.Usage{}, ErrNoStats
	}
	usage := podvolumes.Usage{Method: podvolumes.ByDriver}
	r, err := readRecord(h.layout.record(uid, id))
	if err != nil {
		return usage, err
	}

	d, err := h.driver(r.Driver)
	if err != nil {
		return usage, err
	}
	if !d.capabilities[spec.NodeServiceCapability_RPC_GET_VOLUME_STATS] {
		return usage, fmt.Errorf("CSI driver %s: %w", d.Name, ErrNoStats)
	}
	usage.Driver = d.Name
	err = h.call(ctx, d, "NodeGetVolumeStats", func(ctx context.Context, c spec.NodeClient) error {
		resp, err := c.NodeGetVolumeStats(ctx, &spec.NodeGetVolumeStatsRequest{
			VolumeId: r.Handle, VolumePath: h.layout.target(uid, id), StagingTargetPath: h.stagingPath(d, r, id),
		})
		if h.cfg.VolumeCondition {
			usage.Abnormal = condition(resp.ProtoReflect().GetUnknown())
		}
		for _, u := range resp.GetUsage() {
			switch u.GetUnit() {
			case spec.VolumeUsage_BYTES:
				usage.CapacityBytes, usage.UsedBytes, usage.AvailableBytes = usageValues(u)
			case spec.VolumeUsage_INODES:
				usage.Inodes, usage.InodesUsed, usage.InodesFree = usageValues(u)
			default: // a unit from a later CSI version
			}
		}
		return err
	})
	if err != nil {
		return usage, err
	}

	if abnormal := h.health(ctx, d, r, uid, id); abnormal != nil {
		usage.Abnormal = abnormal
	}
	nothingReported := usage == podvolumes.Usage{Method: podvolumes.ByDriver, Driver: d.Name}
	if nothingReported {
		return usage, fmt.Errorf("CSI driver %s reports no stats for volume %s: %w", d.Name, r.Handle, podvolumes.ErrNoUsage)
	}
	return usage, nil
}

// stagingPath returns a volume's staging path, or "" if it is not staged.
func (h *Host) stagingPath(d *driver, r *record, id podvolumes.ID) string {
	if !d.stages() || r.ephemeral() {
		return ""
	}
	return h.layout.staging(r.volume(), id)
}

// usageValues converts a driver's usage for one unit. Omitted fields read as 0, so used and
// available count as unknown if both are 0. No real volume has 0 for both.
func usageValues(u *spec.VolumeUsage) (total, used, available *uint64) {
	if u.GetTotal() > 0 {
		total = new(uint64(u.GetTotal()))
	}
	valid := u.GetUsed() >= 0 && u.GetAvailable() >= 0
	reported := u.GetUsed() > 0 || u.GetAvailable() > 0
	if valid && reported {
		used = new(uint64(u.GetUsed()))
		available = new(uint64(u.GetAvailable()))
	}
	return total, used, available
}
