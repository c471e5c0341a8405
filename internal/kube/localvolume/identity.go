package localvolume

import (
	"errors"
	"fmt"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// ErrOtherDisk is returned by [CheckDisk] if the path of a PV leads to another disk. The caller knows the remedy.
var ErrOtherDisk = errors.New("the path leads to another disk")

// RecordedIdentity returns the identity in the annotation of pv. It reports false for a PV that a user has created,
// or whose check an operator has turned off.
func RecordedIdentity(pv *v1.PersistentVolume) (_ diskprobe.Identity, ok bool) {
	if pv == nil || pv.Annotations[AnnSkipIdentityCheck] == "true" {
		return diskprobe.Identity{}, false
	}
	id, err := diskprobe.ParseIdentity(pv.Annotations[diskprobe.Annotation])
	return id, err == nil
}

// CheckDisk returns an error if the claim of pv must not get the disk found at its path: that is another disk, is
// not at the recorded address, lacks the claim's filesystem, or has another claim's data. recorded is the result of
// [RecordedIdentity]. Without any evidence CheckDisk succeeds, since the upstream kubelet does not check at all.
func CheckDisk(pv *v1.PersistentVolume, recorded, found diskprobe.Identity, readRecords func(*v1.PersistentVolume) []DiskRecord) error {
	match := recorded.Compare(found)
	switch {
	case match == diskprobe.Same:
		return checkFilesystem(pv, recorded, found)
	case recorded.Volatile && found.Volatile: // a volatile identity changes on every boot
		return checkOwner(pv, found, readRecords(pv))
	case match == diskprobe.Different:
		return ErrOtherDisk
	}

	records := readRecords(pv)
	if err := checkFilesystem(pv, recorded, found); err != nil {
		return err
	}
	if err := checkOwner(pv, found, records); err != nil {
		return err
	}
	for _, r := range records {
		if r.Describes(pv) && r.Identity.Kind != "" {
			recorded = r.Identity // The annotation is older if RBAC does not permit changing the PV.
		}
	}
	canCompare := recorded.Address != "" && found.Kind != ""
	if canCompare && !recorded.InPlace(found) && !recorded.Resembles(found) && !Accepts(pv, found) {
		return ErrOtherDisk
	}
	return nil
}

// Accepts reports whether the annotations of pv say that its claim is to use the device found. A filesystem's UUID does
// not say that if two devices have it, or had it when the provisioner last saw the disk.
func Accepts(pv *v1.PersistentVolume, found diskprobe.Identity) bool {
	uuid, annotated := pv.Annotations[AnnFilesystemUUID]
	recorded, _ := RecordedIdentity(pv)
	isShared := found.SharedFilesystemUUID || recorded.SharedFilesystemUUID && recorded.FilesystemUUID == uuid
	hasFilesystem := annotated && HasNodeFilesystem(pv, found) && uuid == found.FilesystemUUID && !isShared
	return hasFilesystem || pv.Annotations[AnnSkipIdentityCheck] == "true"
}

// checkOwner returns an error if, by the records, the disk found at the path of pv has another claim's data.
func checkOwner(pv *v1.PersistentVolume, found diskprobe.Identity, records []DiskRecord) (err error) {
	for _, r := range records {
		switch {
		case !r.Identity.Resembles(found):
		case r.Describes(pv) || r.ClaimUID != "" && r.ClaimUID == claimUID(pv):
			return nil // Any other record is that of a clone.
		case r.Phase == PhaseUsed && r.ClaimUID != "":
			err = fmt.Errorf("the path of PersistentVolume %s leads to %s, which has another claim's data and was at %s: "+
				"if disks have changed places, point each path at its own disk again", pv.Name, found.Describe(), r.Path)
		}
	}
	return err
}
