package csi

import (
	"context"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	storagev1 "k8s.io/api/storage/v1"
)

// refreshCheckInterval is the maximum interval between checks of the CSIDrivers' update periods.
const refreshCheckInterval = time.Minute

// Refresh queries the drivers' volume limits again, at the period that each CSIDriver requests, and
// returns the delay until its next call. It calls Config.Changed if a limit has changed.
func (h *Host) Refresh(ctx context.Context) time.Duration {
	h.mu.Lock()
	var drivers []*driver
	for _, d := range h.mu.drivers {
		drivers = append(drivers, d)
	}
	h.mu.Unlock()
	next := refreshCheckInterval
	changed := false
	for _, d := range drivers {
		period := h.refreshPeriod(ctx, d.Name)
		if period == 0 {
			continue
		}
		wait := time.Until(d.lastQueried.Add(period))
		if wait <= 0 {
			if h.refresh(ctx, d) {
				changed = true
			}
			wait = period
		}
		next = min(next, wait)
	}

	if changed {
		h.cfg.Changed()
	}
	return next
}

// refreshPeriod returns a driver's update period, or 0 if it has none or it is unknown.
func (h *Host) refreshPeriod(ctx context.Context, name string) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, settingsTimeout)
	defer cancel()
	driverSettings, err := h.settings(ctx, name)
	if err != nil {
		return 0
	}
	return driverSettings.refresh
}

// refresh queries one driver and reports whether its volume limit has changed.
func (h *Host) refresh(ctx context.Context, d *driver) (changed bool) {
	updated := *d
	updated.lastQueried = time.Now()
	err := h.call(ctx, d, "NodeGetInfo", func(ctx context.Context, c spec.NodeClient) error {
		info, err := c.NodeGetInfo(ctx, &spec.NodeGetInfoRequest{})
		if err == nil {
			updated.MaxVolumes = info.GetMaxVolumesPerNode()
		}
		return err
	})
	if err != nil {
		h.cfg.Log.Warn("cannot refresh a CSI driver's volume limit; keeping the previous one", "object", d.Name, "err", err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.drivers[d.Name] != d {
		return false // the driver re-registered or deregistered meanwhile
	}
	h.mu.drivers[d.Name] = &updated
	return updated.MaxVolumes != d.MaxVolumes
}

// forceRefresh makes the next Refresh query a driver, because the driver could not attach a volume
// that the scheduler expected to fit.
func (h *Host) forceRefresh(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	d := h.mu.drivers[name]
	if d == nil || time.Since(d.lastQueried) < refreshCheckInterval {
		return
	}
	updated := *d
	updated.lastQueried = time.Time{}
	h.mu.drivers[name] = &updated
}

// isExhausted reports whether an attachment failed because the node has reached its limit.
func isExhausted(a *storagev1.VolumeAttachment) bool {
	e := a.Status.AttachError
	return !a.Status.Attached && e != nil && e.ErrorCode != nil && *e.ErrorCode == int32(codes.ResourceExhausted)
}
