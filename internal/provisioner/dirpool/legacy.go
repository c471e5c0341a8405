package dirpool

import "slices"

// This file recognizes the pools of a node that runs 0.2.0 or older. Such a pool has no marker.

// hasUnkeptVolume reports whether the pool has a volume that no uninstallation has marked as Kept.
func (p Pool) hasUnkeptVolume() bool {
	names, _, _ := list(string(p)) // Read reports the error
	return slices.ContainsFunc(names, func(name string) bool {
		r, err := p.Record(name)
		return err == nil && !r.Kept
	})
}
