package ondemand

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// A pool is the folder of one class as a pass found it.
type pool struct {
	dirpool.Class
	dirpool.Contents
	class string
	err   error // why nothing can be done in it
}

// A volume is all that goes by one name, on the disk and in the API. Any part of it
// may be missing.
type volume struct {
	name    string
	pool    *pool
	dir     *dirpool.Volume
	trashed bool
	pv      *corev1.PersistentVolume
	claim   *corev1.PersistentVolumeClaim
}

// volumeName is the name that external provisioners give to the volume of a claim.
func volumeName(claim *corev1.PersistentVolumeClaim) string {
	return dirpool.Prefix + string(claim.UID)
}

// join puts together what the disk and the API have, ordered by name. It marks the
// pools whose disk is away.
func join(pools []*pool, pvs []*corev1.PersistentVolume, claims []*corev1.PersistentVolumeClaim) []*volume {
	all := map[string]*volume{}
	for _, p := range pools {
		for _, name := range p.Trash {
			all[name] = &volume{name: name, pool: p, trashed: true}
		}
		for name, dir := range p.Volumes {
			all[name] = &volume{name: name, pool: p, dir: dir}
		}
	}
	for _, pv := range pvs {
		v := &volume{name: pv.Name, pv: pv}
		all[v.name] = v
		// By its path, not its class: a class may have been renamed, or moved.
		if v.pool = find(pools, func(p *pool) bool { return p.HostPath(v.name) == pv.Spec.Local.Path }); v.pool == nil {
			continue
		}
		v.dir, v.trashed = v.pool.Volumes[v.name], slices.Contains(v.pool.Trash, v.name)
		if v.pool.err == nil && !v.pool.Initialized {
			v.pool.err = fmt.Errorf("%s has none of its volumes: mount its disk, or, if that is lost, delete their claims and PersistentVolumes", v.pool.HostDir)
		}
	}
	for _, claim := range claims {
		name := volumeName(claim)
		switch bound := all[claim.Spec.VolumeName]; {
		case bound != nil && bound.pv != nil:
			if ref := bound.pv.Spec.ClaimRef; ref != nil && ref.UID == claim.UID {
				bound.claim = claim
			}
		case claim.DeletionTimestamp != nil, claim.Spec.VolumeName != "" && claim.Spec.VolumeName != name:
			// It needs nothing, or names a volume that was not made for it.
		case all[name] != nil:
			all[name].claim = claim
		case claim.Spec.VolumeName == "":
			class := helpers.GetPersistentVolumeClaimClass(claim)
			all[name] = &volume{name: name, claim: claim, pool: find(pools, func(p *pool) bool { return p.class == class })}
		}
	}
	return slices.SortedFunc(maps.Values(all), func(a, b *volume) int { return strings.Compare(a.name, b.name) })
}

func find(pools []*pool, match func(*pool) bool) *pool {
	if i := slices.IndexFunc(pools, match); i >= 0 {
		return pools[i]
	}
	return nil
}

// A step is what is done next about a volume.
//
//	claim ─provision─► directory and PV ─confirm─► in use ◄─► expand
//	                      │ claim gone, no PV        │ released, Delete    │ PV deleted, Retain
//	                      └─────► discard ◄──────────┘                     ▼
//	                                 ▼                                   letGo
//	                               purge ─► deletePV ─► letGo       (the data stays)
type step string

const (
	keep      step = "keep"
	provision step = "provision" // make what is missing of directory and PersistentVolume
	confirm   step = "confirm"   // note on the disk that there is a PersistentVolume
	expand    step = "expand"
	discard   step = "discard" // move the directory to the trash
	purge     step = "purge"   // delete it there
	deletePV  step = "deletePV"
	letGo     step = "letGo"  // remove our finalizer
	report    step = "report" // the PersistentVolume has no usable directory
)

// decide returns the next step. Data is deleted only on the word of a released
// PersistentVolume: one that is missing, as after the restore of an older store, says
// nothing.
func decide(v *volume) step {
	switch {
	case v.trashed:
		return purge
	case v.pv == nil && v.claim != nil:
		return provision
	case v.pv == nil && v.dir.Pending && v.dir.Empty:
		return discard
	case v.pv == nil:
		return keep
	case reclaimable(v.pv) && v.dir != nil:
		return discard
	case v.pv.DeletionTimestamp != nil && v.pv.Status.Phase != corev1.VolumeBound:
		return letGo
	case reclaimable(v.pv) && v.pool != nil && v.pool.err == nil:
		return deletePV
	case v.dir == nil || v.dir.Err != nil:
		return report
	case v.dir.Pending:
		return confirm
	case v.claim != nil && wantsMore(v.claim):
		return expand
	default:
		return keep
	}
}

// reclaimable reports whether the data of pv is to be deleted. The phase lags behind
// when an administrator has just taken the claim's reference away to save the volume.
func reclaimable(pv *corev1.PersistentVolume) bool {
	return pv.Status.Phase == corev1.VolumeReleased && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID != "" &&
		pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
}

func wantsMore(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Status.Phase == corev1.ClaimBound && claim.Spec.Resources.Requests.Storage().Cmp(*claim.Status.Capacity.Storage()) > 0
}

// mebibyte is the unit of sizes: filesystems ignore a limit of less than a block, and an
// empty subvolume takes some of its own.
const mebibyte = 1 << 20

// requested returns the size of the volume that a claim asks for, in bytes.
func requested(claim *corev1.PersistentVolumeClaim) int64 {
	return (bytesOf(claim.Spec.Resources.Requests.Storage()) + mebibyte - 1) / mebibyte * mebibyte
}

// bytesOf returns q as a number that can be added to. A Quantity has no upper bound, and
// its Value wraps around.
func bytesOf(q *resource.Quantity) int64 {
	const most = math.MaxInt64 / 2
	if q.CmpInt64(most) > 0 {
		return most
	}
	return q.Value()
}

func quantity(bytes int64) *resource.Quantity { return resource.NewQuantity(bytes, resource.BinarySI) }

// available returns how many more bytes p can promise. Without a configured capacity
// that is what the filesystem has left once all volumes on it are full. Where it does
// not count what a volume takes, only an upper bound of that is known.
func available(p *pool, pools []*pool) int64 {
	if p.err != nil {
		return 0
	}
	unpromised, free := p.Filesystem.Size, p.Filesystem.Free
	if p.Capacity != nil {
		pools, unpromised, free = []*pool{p}, bytesOf(p.Capacity), math.MaxInt64
	}
	for _, other := range pools {
		if other.Filesystem.Device != p.Filesystem.Device {
			continue
		}
		for _, v := range other.Volumes {
			unpromised -= v.Bytes
			if v.Counted {
				free -= max(0, v.Bytes-v.Used)
			}
		}
	}
	return max(0, min(unpromised, free)) / mebibyte * mebibyte
}

// checkRoom returns an error unless p can promise so many more bytes.
func checkRoom(p *pool, pools []*pool, bytes int64) error {
	if bytes > available(p, pools) {
		return fmt.Errorf("%s has no room for another %s: ask for less, delete volumes, or raise the capacity of class %s", p.HostDir, quantity(bytes), p.class)
	}
	return nil
}

// checkClaim returns what a claim or its class asks for that a directory cannot give.
func checkClaim(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, singleNode bool) error {
	spec := &claim.Spec
	shared := slices.Contains(spec.AccessModes, corev1.ReadWriteMany) || slices.Contains(spec.AccessModes, corev1.ReadOnlyMany)
	switch {
	case class.Provisioner != dirpool.Provisioner:
		return fmt.Errorf("StorageClass %s: provisioner is %s, not %s", class.Name, class.Provisioner, dirpool.Provisioner)
	case len(class.Parameters) > 0:
		return fmt.Errorf("StorageClass %s: parameters: there are none; a class is configured in directoryClassMap", class.Name)
	case spec.VolumeMode != nil && *spec.VolumeMode != corev1.PersistentVolumeFilesystem:
		return errors.New("spec.volumeMode: a directory is no block device; use a class of disks")
	case shared && !singleNode:
		return errors.New("spec.accessModes: a directory is on one node; ask for ReadWriteOnce, which pods of that node can share")
	case spec.Selector != nil:
		return errors.New("spec.selector: it chooses among volumes that exist; leave it out to have one made")
	case spec.DataSource != nil || spec.DataSourceRef != nil:
		return errors.New("spec.dataSource: a directory volume begins empty; fill it from an init container")
	case spec.VolumeAttributesClassName != nil && *spec.VolumeAttributesClassName != "":
		return errors.New("spec.volumeAttributesClassName: a directory volume has no attributes; leave it out")
	default:
		return nil
	}
}
