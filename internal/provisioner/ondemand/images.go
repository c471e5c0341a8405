package ondemand

import "github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"

// reserveImages allocates the holes in image files. A copy of a file may have holes, and so may a
// file that was trimmed while its loop device accepted discards.
func (p *Provisioner) reserveImages(pools []*pool) {
	for _, pool := range pools {
		if pool.err != nil {
			continue
		}
		for name, dir := range pool.Volumes {
			// Taking the last free space would evict pods and erase the trash.
			if dir.Holes == 0 || dir.Holes > p.spareBytes(pool, pools) {
				continue
			}
			if err := pool.Pool().Reserve(name); err != nil {
				// The volume's status goes on reporting the holes.
				p.cfg.Log.Debug("cannot reserve the space of an image file", "volume", dirpool.VolumeName(name), "err", err)
				continue
			}
			for _, other := range sameFilesystem(pool, pools) {
				other.Filesystem.Free -= dir.Holes
			}
		}
	}
}
