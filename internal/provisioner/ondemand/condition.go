package ondemand

import (
	"context"
	"errors"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/telemetry"
)

var errReadOnly = errors.New("its filesystem is read-only or has failed, and accepts no writes; " +
	"read the kernel's log, stop the volume's pods, and repair the filesystem before you start them again")

// readOnlyVolumes returns the bound volumes that accept no writes. An image file has a filesystem of its own, and all
// other volumes have that of their pool.
func (p *Provisioner) readOnlyVolumes(ctx context.Context, pools []*pool) map[*volume]bool {
	found := map[*volume]bool{}
	for _, pool := range pools {
		if pool.err != nil || len(pool.withPV) == 0 {
			continue
		}
		poolIsReadOnly := p.isReadOnly(ctx, string(pool.Pool()))
		for _, v := range pool.withPV {
			hasImage := v.dir.Limit == dirpool.ImageFile && !v.dir.Detached
			if localpv.Bound(v.pv) && (poolIsReadOnly || hasImage && p.isReadOnly(ctx, pool.Pool().Path(v.dirName))) {
				found[v] = true
			}
		}
	}
	return found
}

func (p *Provisioner) isReadOnly(ctx context.Context, dir string) bool {
	acceptsWrites, err := fscall.Do(ctx, &p.disk.reads, "writes to "+dir, p.disk.timeout, func() (bool, error) { return p.inventory.AcceptsWrites(dir), nil })
	return err == nil && !acceptsWrites
}

// markReadOnly adds to the status of a volume that it accepts no writes, and emits an event if that is new.
func (p *Provisioner) markReadOnly(v *volume, status *lifecycle.Status) {
	status.Code = health.VolumeFailed
	status.Reason = errReadOnly.Error()
	if p.conditions[v.name].Reason != lifecycle.ReasonReadOnly {
		p.warn(v, lifecycle.ReasonReadOnly, errReadOnly)
	}
}

// failureReason returns the reason of the event that the failure of step s causes on the volume's PV, or "".
func (v *volume) failureReason(s step) string {
	switch {
	case s == markStale:
		return lifecycle.ReasonStale
	case s == report:
		return lifecycle.ReasonVanished
	case s == attach:
		return lifecycle.ReasonFailed
	case v.pv != nil && reclaimable(v.pv):
		return lifecycle.ReasonFailedDelete
	}
	return ""
}

// setConditions exports the conditions of all PVs, which are keyed by their names.
func (p *Provisioner) setConditions(conditions map[string]telemetry.VolumeCondition) {
	for name, old := range p.conditions {
		p.cfg.Conditions.Update(old, conditions[name])
	}
	for name, now := range conditions {
		p.cfg.Conditions.Update(p.conditions[name], now)
	}
	p.conditions = conditions
}
