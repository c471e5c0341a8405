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
			// Taking the last free space would evict pods, erase the trash, and deny other volumes their sizes.
			if dir.Holes == 0 || dir.Holes > min(p.spareBytes(pool), unpromisedBytes(pool, pools)) {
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

// unpromisedBytes returns the free bytes of a pool's filesystem that no quota entitles a volume to.
func unpromisedBytes(in *pool, pools []*pool) int64 {
	free := in.Filesystem.Free
	for _, other := range sameFilesystem(in, pools) {
		for _, v := range other.Volumes {
			free = max(0, free-unusedQuota(v))
		}
	}
	return free
}
