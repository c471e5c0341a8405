package ondemand

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// A volume joins a directory with its PersistentVolume and claim. Any of them may be missing.
type volume struct {
	name    string // the name of the PersistentVolume
	dirName string // the name of the directory in the pool
	pool    *pool
	dir     *dirpool.Volume
	purging bool // the directory is being erased for good
	pv      *corev1.PersistentVolume
	claim   *corev1.PersistentVolumeClaim

	// deleted indicates that dir is in the trash, from which it can be undeleted.
	deleted bool
	// stale is set if pv contradicts the record of dir.
	stale *lifecycle.StaleError
	// moved indicates that the path of pv is where dir was before its pool was moved.
	moved bool
	// successor is set only if the directory of pv is gone. It names the volume that has newer data for
	// the claim of pv.
	successor string
}

// hostPath returns the path that pods mount. The volume must have a pool.
func (v *volume) hostPath() string {
	if v.deleted {
		return dirpool.Pool(v.pool.HostDir).DeletedPath(v.dirName)
	}
	return v.pool.HostPath(v.dirName)
}

// volumeName returns the name that external provisioners give to the volume of a claim.
func volumeName(claim *corev1.PersistentVolumeClaim) string {
	return dirpool.Prefix + string(claim.UID)
}

// dirName returns the name of the directory for a new volume of a claim.
func dirName(claim *corev1.PersistentVolumeClaim) string {
	return dirpool.DirName(volumeName(claim), claim.Namespace, claim.Name)
}

func claimKey(claim *corev1.PersistentVolumeClaim) string { return claim.Namespace + "/" + claim.Name }

// join matches directories with API objects and returns the volumes sorted by name. It sets the
// error of pools whose disk is not mounted.
func join(pools []*pool, pvs []*corev1.PersistentVolume, claims []*corev1.PersistentVolumeClaim) []*volume {
	distribute(pools, pvs, claims)
	byDir := map[string]*volume{} // by directory name
	for _, p := range pools {
		for _, name := range p.Purging {
			byDir[name] = &volume{name: dirpool.VolumeName(name), dirName: name, pool: p, purging: true}
		}
		for name, dir := range p.Volumes {
			byDir[name] = &volume{name: dirpool.VolumeName(name), dirName: name, pool: p, dir: dir}
		}
	}

	byPV := map[string]*volume{} // by PersistentVolume name
	for _, pv := range pvs {
		v := volumeOf(pv, pools)
		byPV[v.name] = v
		delete(byDir, v.dirName)
		if v.dir != nil {
			v.pool.withPV = append(v.pool.withPV, v)
		}
	}

	for _, claim := range claims {
		name := volumeName(claim)
		// A directory is named either with or without its claim; see package dirpool.
		existing := cmp.Or(byPV[name], byDir[dirName(claim)], byDir[name])
		namesOtherVolume := claim.Spec.VolumeName != "" && claim.Spec.VolumeName != name
		switch bound := byPV[claim.Spec.VolumeName]; {
		case bound != nil:
			if ref := bound.pv.Spec.ClaimRef; ref != nil && ref.UID == claim.UID {
				bound.claim = claim
			}
		case claim.DeletionTimestamp != nil, namesOtherVolume:
			// The claim is terminating, or names a volume that was not created for it.
		case existing != nil:
			existing.claim = claim
		case claim.Spec.VolumeName == "":
			byDir[dirName(claim)] = &volume{name: name, dirName: dirName(claim), claim: claim, pool: poolFor(pools, claim)}
		}
	}

	volumes := slices.Collect(maps.Values(byPV))
	volumes = slices.AppendSeq(volumes, maps.Values(byDir))
	for _, p := range pools {
		for name, dir := range p.Deleted {
			volumes = append(volumes, &volume{name: dirpool.VolumeName(name), dirName: name, pool: p, dir: dir, deleted: true})
		}
	}
	slices.SortFunc(volumes, func(a, b *volume) int { return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.dirName, b.dirName)) })
	return volumes
}

// volumeOf finds the directory of a PersistentVolume. It matches by path, because a class may have
// been renamed, and by name only if no pool has that path.
func volumeOf(pv *corev1.PersistentVolume, pools []*pool) *volume {
	v := &volume{name: pv.Name, dirName: pv.Name, pv: pv}
	path := pv.Spec.Local.Path
	if dirpool.VolumeAt(path) == pv.Name {
		v.dirName = filepath.Base(filepath.Dir(path))
	}
	for _, p := range pools {
		if p.HostPath(v.dirName) != path {
			continue
		}
		if v.pool == nil || p.Volumes[v.dirName] != nil {
			v.pool = p
			v.dir = p.Volumes[v.dirName]
			v.purging = slices.Contains(p.Purging, v.dirName)
		}
		if p.err == nil && !p.Initialized {
			p.err = fmt.Errorf("%s has none of its volumes: mount its disk, or, if that is lost, delete their claims and PersistentVolumes", p.HostDir)
		}
	}

	if v.pool == nil && dirpool.VolumeAt(path) == pv.Name && !Adopted(pv) {
		if p := find(pools, func(p *pool) bool { return p.err == nil && p.Volumes[v.dirName] != nil }); p != nil {
			v.pool = p
			v.dir = p.Volumes[v.dirName]
			v.moved = true
		}
	}
	return v
}

// A step is the next action for a volume.
//
//	claim ─provision─► directory and PV ─────────► in use ◄─► expand
//	                     │ claim gone, no PV         │ released, Delete  │ PV deleted, Retain
//	                     └─────► discard ◄───────────┘                   ▼
//	                                ▼                             removeFinalizer
//	                              purge ─► deletePV ─► removeFinalizer
//
// With a trashPeriod, discard moves the directory to the trash, and it is purged once it has
// expired.
//
// The values are those of the step label of holdfast_directory_failures_total.
type step string

const (
	noAction step = "keep"
	// provision creates the directory and the PersistentVolume, whichever is missing.
	provision step = "provision"
	// updateRecord writes to the volume's record what has become of the PersistentVolume.
	updateRecord step = "confirm"
	// attach mounts the image file.
	attach step = "attach"
	// relocate replaces the PersistentVolume by one with the directory's new path.
	relocate step = "relocate"
	// markStale marks a PersistentVolume that no longer describes its directory.
	markStale step = "hold"
	// expire moves a volume from the trash to the purging directory.
	expire step = "expire"
	expand step = "expand"
	// discard moves the directory to the trash or the purging directory.
	discard step = "discard"
	// purge erases the directory for good.
	purge           step = "purge"
	deletePV        step = "deletePV"
	removeFinalizer step = "letGo"
	// report reports that the PersistentVolume has no usable directory.
	report step = "report"
)

// erases reports whether the step brings a directory closer to its deletion.
func (s step) erases() bool { return s == discard || s == expire || s == purge }

// decide returns the next step. Only a released PersistentVolume that agrees with the record
// authorizes the deletion of a claim's data; a missing one, as after the restore of an older store,
// does not.
func decide(v *volume) step {
	switch {
	case v.purging:
		return purge
	case v.deleted && expired(v.dir):
		return expire
	case v.deleted:
		return noAction
	case v.pv == nil:
		return decideWithoutPV(v)
	case Adopted(v.pv) && v.claim != nil && needsExpansion(v.claim):
		return expand
	case Adopted(v.pv):
		return noAction
	default:
		return decideWithPV(v)
	}
}

func decideWithoutPV(v *volume) step {
	switch {
	case v.dir != nil && v.dir.Replacement != nil:
		return relocate
	case v.claim != nil:
		return provision
	case v.dir.Pending && v.dir.Empty:
		return discard // The claim was deleted before it got its PersistentVolume.
	case tenant(v.dirName, v.dir.Record).Abandoned():
		return discard
	default:
		return noAction
	}
}

func decideWithPV(v *volume) step {
	deleting := v.pv.DeletionTimestamp != nil && v.pv.Status.Phase != corev1.VolumeBound
	readable := v.dir != nil && v.dir.Err == nil
	switch {
	case v.stale != nil && deleting:
		return removeFinalizer
	case v.stale != nil:
		return markStale
	case v.moved && readable:
		return relocate
	case reclaimable(v.pv) && v.dir != nil && !v.moved:
		return discard
	case readable && v.dir.Detached && !deleting:
		// This comes before updateRecord, whose write a full disk would prevent.
		return attach
	case readable && !reflect.DeepEqual(v.updatedRecord(), v.dir.Record):
		return updateRecord
	case deleting:
		return removeFinalizer
	case reclaimable(v.pv) && v.pool != nil && v.pool.err == nil && !v.moved:
		return deletePV
	case !readable:
		return report
	case v.claim != nil && needsExpansion(v.claim):
		return expand
	case v.dir.UnsafeIO:
		return attach
	default:
		return noAction
	}
}

// reclaimable reports whether the data of pv is to be deleted. It checks the claim reference as well as
// the phase, which lags behind when an administrator has just removed the reference to rescue the volume.
func reclaimable(pv *corev1.PersistentVolume) bool {
	hasClaimRef := pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID != ""
	isReleased := pv.Status.Phase == corev1.VolumeReleased && hasClaimRef
	return isReleased && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
}

// retained reports whether pv is released, and can be deleted without loss of its data. pv may be nil.
func retained(pv *corev1.PersistentVolume) bool {
	return pv != nil && pv.Status.Phase == corev1.VolumeReleased && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}

func needsExpansion(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Status.Phase == corev1.ClaimBound && claim.Spec.Resources.Requests.Storage().Cmp(*claim.Status.Capacity.Storage()) > 0
}

// mebibyte is the granularity of sizes: filesystems ignore a limit below one block, and an empty
// subvolume already uses some space.
const mebibyte = 1 << 20

// requested returns the size of a claim's volume, in bytes.
func requested(claim *corev1.PersistentVolumeClaim) int64 {
	return (bytesOf(claim.Spec.Resources.Requests.Storage()) + mebibyte - 1) / mebibyte * mebibyte
}

// bytesOf returns q, capped so that additions cannot overflow. A Quantity has no upper bound, and
// its Value wraps around.
func bytesOf(q *resource.Quantity) int64 {
	const limit = math.MaxInt64 / 2
	if q.CmpInt64(limit) > 0 {
		return limit
	}
	return q.Value()
}

func quantity(bytes int64) *resource.Quantity { return resource.NewQuantity(bytes, resource.BinarySI) }

// checkClaim returns an error if a claim or its class requests something that a directory cannot
// provide.
func checkClaim(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, singleNode bool) error {
	spec := &claim.Spec
	shared := slices.Contains(spec.AccessModes, corev1.ReadWriteMany) || slices.Contains(spec.AccessModes, corev1.ReadOnlyMany)
	switch {
	case class.Provisioner != dirpool.Provisioner:
		return fmt.Errorf("StorageClass %s: provisioner is %s, not %s", class.Name, class.Provisioner, dirpool.Provisioner)
	case len(class.Parameters) > 0:
		return fmt.Errorf("StorageClass %s: parameters: not supported; a class is configured in directoryClassMap", class.Name)
	case spec.VolumeMode != nil && *spec.VolumeMode != corev1.PersistentVolumeFilesystem:
		return errors.New("spec.volumeMode: a directory is not a block device; use a class of disks")
	case shared && !singleNode:
		return errors.New("spec.accessModes: a directory is on one node; request ReadWriteOnce, which pods of that node can share")
	case spec.Selector != nil:
		return errors.New("spec.selector: it selects among existing volumes; omit it to provision a new one")
	case (spec.DataSource != nil || spec.DataSourceRef != nil) && sourceOf(claim) == "":
		return errors.New("spec.dataSource: a directory volume can only be a clone of a PersistentVolumeClaim in its own namespace; fill it from an init container")
	case spec.VolumeAttributesClassName != nil && *spec.VolumeAttributesClassName != "":
		return errors.New("spec.volumeAttributesClassName: a directory volume has no attributes; omit it")
	default:
		return nil
	}
}
