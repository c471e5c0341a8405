// Package claimdata reads and replaces the data of a node's claims, whether the node is running or
// stopped.
//
// The data is read as of one instant, by the least disruptive means that its filesystem offers
// (export.go). It is replaced only by complete data, and only on request (load.go). A volume that
// the provisioner holds, or that belongs to another node, is neither read nor written.
//
// The package runs in a command's process, and starts no goroutines of its own.
package claimdata

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// A Kind says what stores a volume.
type Kind string

// The kinds. Their values are in the index of a backup.
const (
	Directory Kind = "directory" // a volume in a pool
	Path      Kind = "path"      // any other directory of the host
	Disk      Kind = "disk"      // a filesystem on a device, or a mount point that the provisioner offers
	Block     Kind = "block"     // a raw device
)

// A Volume is the storage of a bound claim. Its JSON form is in the index of a backup.
type Volume struct {
	Claim string `json:"claim"` // NAMESPACE/NAME
	Kind  Kind   `json:"kind"`
	Path  string `json:"path"` // as in the PersistentVolume
	// Spec is what a new claim for the data needs.
	Spec corev1.PersistentVolumeClaimSpec `json:"spec"`

	// These are set by Survey.
	Bytes  int64           `json:"bytes,omitempty"`  // an estimate of its content; 0 if unknown
	Record *dirpool.Record `json:"record,omitempty"` // of a Directory

	pv         *corev1.PersistentVolume // nil if it is from a backup
	subvolumes bool
}

// dirName returns the name of a Directory in its pool.
func (v *Volume) dirName() string { return filepath.Base(filepath.Dir(v.Path)) }

// List returns the volumes of the bound claims, sorted by claim, and notes on the data that they do
// not cover. It omits generic ephemeral volumes.
func List(claims []*corev1.PersistentVolumeClaim, pvs []*corev1.PersistentVolume) (volumes []*Volume, notes []string) {
	for _, pv := range pvs {
		i := slices.IndexFunc(claims, func(c *corev1.PersistentVolumeClaim) bool { return isBound(c, pv) })
		if i < 0 {
			if pv.Status.Phase == corev1.VolumeReleased {
				notes = append(notes, fmt.Sprintf("the data of PersistentVolume %s, which has no claim", pv.Name))
			}
			continue
		}
		if owner := metav1.GetControllerOf(claims[i]); owner != nil && owner.Kind == "Pod" {
			continue
		}
		v, err := describe(claims[i], pv)
		if err != nil {
			notes = append(notes, fmt.Sprintf("the data of claim %s: %v", key(claims[i]), err))
			continue
		}
		volumes = append(volumes, v)
	}
	slices.SortFunc(volumes, func(a, b *Volume) int { return cmp.Compare(a.Claim, b.Claim) })
	slices.Sort(notes)
	return volumes, notes
}

// Find returns the volume of a claim, given as NAMESPACE/NAME.
func Find(claims []*corev1.PersistentVolumeClaim, pvs []*corev1.PersistentVolume, claim string) (*Volume, error) {
	i := slices.IndexFunc(claims, func(c *corev1.PersistentVolumeClaim) bool { return key(c) == claim })
	if i < 0 {
		return nil, errNoClaim
	}
	j := slices.IndexFunc(pvs, func(pv *corev1.PersistentVolume) bool { return isBound(claims[i], pv) })
	if j < 0 {
		return nil, fmt.Errorf("%w: the claim is not bound", ErrNoVolume)
	}
	return describe(claims[i], pvs[j])
}

// ErrNoVolume is returned for a claim that does not exist or is not bound.
var ErrNoVolume = errors.New("no volume")

var errNoClaim = fmt.Errorf(`%w: the claim does not exist (see "holdfast kubectl get pvc -A")`, ErrNoVolume)

func key(claim *corev1.PersistentVolumeClaim) string { return claim.Namespace + "/" + claim.Name }

func isBound(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) bool {
	return claim.Spec.VolumeName == pv.Name && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == claim.UID
}

func describe(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) (*Volume, error) {
	v := &Volume{Claim: key(claim), pv: pv, Spec: corev1.PersistentVolumeClaimSpec{
		AccessModes:      claim.Spec.AccessModes,
		Resources:        claim.Spec.Resources,
		StorageClassName: claim.Spec.StorageClassName,
		VolumeMode:       claim.Spec.VolumeMode,
	}}
	switch {
	case pv.Spec.Local != nil:
		v.Path = pv.Spec.Local.Path
	case pv.Spec.HostPath != nil:
		v.Path = pv.Spec.HostPath.Path
	default:
		return nil, fmt.Errorf("PersistentVolume %s is neither local nor hostPath: use the tools of its storage", pv.Name)
	}
	switch {
	case ptr.Deref(pv.Spec.VolumeMode, "") == corev1.PersistentVolumeBlock:
		v.Kind = Block
	case dirpool.VolumeAt(v.Path) == pv.Name:
		v.Kind = Directory
	case metav1.HasAnnotation(pv.ObjectMeta, diskprobe.Annotation) || isDevice(v.Path):
		v.Kind = Disk
	default:
		v.Kind = Path
	}
	return v, nil
}

func isDevice(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().Type() == fs.ModeDevice
}
