package ondemand

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// A pool is the directory of one class, as read by one sync. If several classes share a directory,
// each of its volumes is in exactly one of their pools.
type pool struct {
	dirpool.Class
	dirpool.Contents
	class string
	// overcommit indicates that volumes without an enforced limit are created regardless of their
	// size. Their sizes mean nothing to the filesystem, and there is no other node to try.
	overcommit bool
	reserved   map[string]int64 // bytes for claims that have no directory yet, by volume name
	withPV     []*volume        // the volumes that have both a directory here and a PersistentVolume
	err        error            // the reason why the pool is unusable
}

// serves reports whether the pool provisions for a StorageClass.
func (p *pool) serves(class string) bool {
	return class == p.class || slices.Contains(p.Aliases, class)
}

func find(pools []*pool, match func(*pool) bool) *pool {
	if i := slices.IndexFunc(pools, match); i >= 0 {
		return pools[i]
	}
	return nil
}

// poolFor returns the pool for a new volume of claim, or nil.
func poolFor(pools []*pool, claim *corev1.PersistentVolumeClaim) *pool {
	return find(pools, func(p *pool) bool { return p.serves(helpers.GetPersistentVolumeClaimClass(claim)) })
}

// readPools returns a pool for each class, sorted by name. A shared directory is read once, and its
// first class gets all of its volumes; see distribute.
func (p *Provisioner) readPools(ctx context.Context) []*pool {
	classes := p.currentClasses()
	var pools []*pool
	for _, name := range slices.Sorted(maps.Keys(classes)) {
		next := &pool{Class: classes[name], class: name, overcommit: p.cfg.SingleNode && classes[name].Capacity == nil}
		next.reserved = p.placement.reservedIn(name)
		if first := find(pools, func(other *pool) bool { return other.SharesPool(next.Class) }); first != nil {
			next.Contents = dirpool.Contents{
				Initialized: first.Initialized,
				Filesystem:  first.Filesystem,
				Volumes:     map[string]*dirpool.Volume{},
			}
			next.err = first.err
		} else {
			next.Contents, next.err = p.disk.read(ctx, next.Class)
		}
		pools = append(pools, next)
	}
	p.rejectOverlaps(ctx, pools)
	return pools
}

// distribute moves the volumes of a shared directory to the pools of their classes. A volume whose
// class is unknown remains in the first of those pools.
func distribute(pools []*pool, pvs []*corev1.PersistentVolume, claims []*corev1.PersistentVolumeClaim) {
	classOf := map[string]string{}
	for _, claim := range claims {
		classOf[volumeName(claim)] = helpers.GetPersistentVolumeClaimClass(claim)
	}
	for _, pv := range pvs {
		classOf[pv.Name] = pv.Spec.StorageClassName
	}

	for _, from := range pools {
		for name, dir := range from.Volumes {
			class := classOf[dirpool.VolumeName(name)]
			to := find(pools, func(p *pool) bool { return p.serves(class) })
			if to != nil && to != from && to.SharesPool(from.Class) {
				to.Volumes[name] = dir
				delete(from.Volumes, name)
			}
		}
	}
}

// available returns the bytes that p can still allocate. Without a configured capacity, that is the
// free space of the filesystem once all its volumes are full. If the filesystem does not account
// for a volume's usage, the result is an upper bound. Deleted volumes count as free space.
func available(p *pool, pools []*pool) int64 {
	if p.err != nil {
		return 0
	}
	// The result is the lower of two bounds: the capacity that is not allocated to any volume, and the
	// free space that no volume is entitled to.
	unallocated := p.Filesystem.Size
	free := p.Filesystem.Free
	if p.Capacity != nil {
		pools = []*pool{p}
		unallocated = bytesOf(p.Capacity)
		free = math.MaxInt64
	}

	for _, other := range sameFilesystem(p, pools) {
		for _, v := range other.Deleted {
			if p.Capacity == nil {
				free = min(p.Filesystem.Size, free+footprint(v, p.Filesystem))
			}
		}
	}

	for _, other := range sameFilesystem(p, pools) {
		for _, bytes := range other.reserved {
			unallocated = max(0, unallocated-bytes)
			free = max(0, free-bytes)
		}
		for _, v := range other.Volumes {
			if other.overcommit && !v.Enforced {
				continue
			}
			unallocated = max(0, unallocated-v.Bytes)
			free = max(0, free-unusedQuota(v))
		}
	}
	return min(unallocated, free) / mebibyte * mebibyte
}

func sameFilesystem(p *pool, pools []*pool) []*pool {
	return slices.DeleteFunc(slices.Clone(pools), func(other *pool) bool { return other.Filesystem.Device != p.Filesystem.Device })
}

// unusedQuota returns the bytes that a volume may still take from the filesystem's free space. It is 0 if
// the usage is unknown, and for an image file, which is allocated in full.
func unusedQuota(v *dirpool.Volume) int64 {
	if !v.Counted || v.Limit == dirpool.ImageFile {
		return 0
	}
	return max(0, v.Bytes-v.Used)
}

// footprint returns the most bytes that a volume can be occupying.
func footprint(v *dirpool.Volume, fs dirpool.Filesystem) int64 {
	switch {
	case v.Limit == dirpool.ImageFile:
		return v.Bytes
	case v.Counted:
		return v.Used
	default:
		return fs.Size - fs.Free
	}
}

// checkCapacity returns an error unless p can allocate that many more bytes.
func checkCapacity(p *pool, pools []*pool, bytes int64) error {
	if bytes > available(p, pools) {
		return fmt.Errorf("%s has insufficient capacity for another %s: request less, delete volumes, or raise the capacity of class %s", p.HostDir, quantity(bytes), p.class)
	}
	return nil
}
