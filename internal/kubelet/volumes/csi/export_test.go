package csi

import "time"

// SetLastQueried sets the time of a driver's last NodeGetInfo.
func (h *Host) SetLastQueried(name string, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	again := *h.mu.drivers[name]
	again.lastQueried = at
	h.mu.drivers[name] = &again
}
