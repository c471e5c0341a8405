package localvolume

import (
	"fmt"
	"path/filepath"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// HasNodeFilesystem reports whether the node, and not the claim's pod, creates the filesystem on the
// disk id of pv, and whether that filesystem outlasts a reboot.
func HasNodeFilesystem(pv *v1.PersistentVolume, id diskprobe.Identity) bool {
	mode := ptr.Deref(pv.Spec.VolumeMode, v1.PersistentVolumeFilesystem)
	return mode == v1.PersistentVolumeFilesystem && id.Kind == diskprobe.Block && !id.Volatile
}

// FormatMark returns the marker for the formatting of a PV's device, by the kubelet or by a restore.
func FormatMark(kubeletDir, pv string) blockdev.FormatMark {
	return blockdev.FormatMark(filepath.Join(kubeletDir, "plugins/kubernetes.io/local-volume/formatting", pv+".json"))
}

// HasLeftClaim reports whether an operator has taken pv from the claim that the provisioner saw last. The
// operator may have erased that claim's filesystem.
func HasLeftClaim(pv *v1.PersistentVolume) bool {
	last := pv.Annotations[AnnLastClaim]
	return last != "" && last != string(claimUID(pv))
}

// checkFilesystem returns an error if the device of pv does not have the claim's filesystem. recorded is the
// identity in the PV's annotation, and found that of the device at its path. For a disk without a serial
// number, the filesystem's UUID is the only evidence that outlasts a reboot.
func checkFilesystem(pv *v1.PersistentVolume, recorded, found diskprobe.Identity) error {
	want, annotated := pv.Annotations[AnnFilesystemUUID]
	switch isSameDisk := recorded.Compare(found) == diskprobe.Same; {
	case !annotated && !isSameDisk:
		want = recorded.FilesystemUUID // an earlier provisioner has recorded only the identity
	case isSameDisk && HasLeftClaim(pv):
		return nil
	}
	if !HasNodeFilesystem(pv, found) || want == "" || want == found.FilesystemUUID {
		return nil
	}

	has := "no filesystem with a UUID"
	if found.FilesystemUUID != "" {
		has = "the filesystem " + found.FilesystemUUID
	}
	return fmt.Errorf("the data of PersistentVolume %s is on the filesystem %s, but its path leads to %s: "+
		"if disks have changed places, point the path at the disk which blkid lists with the first UUID; "+
		"only if you have erased or formatted the disk on purpose, annotate the PersistentVolume with %s=%s, and replace any pod that waits",
		pv.Name, want, has, AnnFilesystemUUID, found.FilesystemUUID)
}
