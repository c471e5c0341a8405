package claimdata

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// A Kind says what stores a volume.
type Kind string

// The kinds. Their values are in the index of a backup.
const (
	Directory Kind = "directory" // a volume in a pool
	Path      Kind = "path"      // any other directory of the host
	File      Kind = "file"      // a single file of the host; a backup has it as a directory with that file
	Disk      Kind = "disk"      // a filesystem on a device, or a mount point that the provisioner offers
	Block     Kind = "block"     // a raw device
)

// A Usage estimates what the data of a volume occupies.
type Usage = treetar.Usage

// A Volume is the storage of a bound claim. Its JSON form is in the index of a backup.
type Volume struct {
	Claim string `json:"claim"` // NAMESPACE/NAME
	// ClaimUID is absent from the backups of 0.3.0.
	ClaimUID types.UID `json:"claimUID,omitempty"`
	Kind     Kind      `json:"kind"`
	// Path is the path that the PersistentVolume names.
	Path string `json:"path"`
	// Spec is what a new claim for the data needs.
	Spec corev1.PersistentVolumeClaimSpec `json:"spec"`

	// Survey sets these fields.

	// Bytes estimates the size of the volume's content. It is 0 if the size is unknown.
	Bytes int64 `json:"bytes,omitempty"`
	Usage Usage `json:"usage,omitzero"`
	// Length is [treetar.Survey.Length]. It is 0 for a raw device.
	Length int64 `json:"-"`
	// SharesFiles is [treetar.Survey.SharesFiles].
	SharesFiles bool `json:"-"`
	// Record is set only for a Directory.
	Record *dirpool.Record `json:"record,omitempty"`
	// Mount is the mount point of the volume's disk. It is empty if the node's root directory is below
	// that mount point too.
	Mount string `json:"mount,omitempty"`
	// Filesystem is the name of what is mounted there; see [diskprobe.FilesystemName].
	Filesystem string `json:"filesystem,omitempty"`
	// Created is when the directory of a Path was created, if its filesystem records that. It
	// distinguishes the directory from another directory that was created in its place.
	Created time.Time `json:"created,omitzero"`

	// Uncovered lists the paths inside the volume that the backup has not read, and that a restore therefore leaves
	// unchanged. It is nil, and not merely empty, in the backups of releases before 0.6.0.
	Uncovered []string `json:"uncovered,omitzero"`

	// Top has the attributes of the volume's top directory. Store and StoreLive set it, except for a
	// raw device. Survey sets it for a Path and a File.
	Top *treetar.Attributes `json:"top,omitempty"`

	// Inner has the host directories whose files a backup stores in the tree of this host directory, because they
	// share hard links with it. Relative is set for each of them, and is its path in that tree.
	Inner    []*Volume `json:"inner,omitempty"`
	Relative string    `json:"relative,omitempty"`

	// pv and claim are nil for a volume that was read from the index of a backup.
	pv    *corev1.PersistentVolume
	claim *corev1.PersistentVolumeClaim

	// formatMark is the kubelet's marker for the volume's device. locate sets it.
	formatMark blockdev.FormatMark
	// omittedPaths are the paths that Read omits, relative to the volume's top directory.
	omittedPaths []string
	// excludedPaths are those of them that the operator has chosen.
	excludedPaths []string
	// hasSubvolumes indicates btrfs subvolumes inside the volume, which a btrfs snapshot would omit.
	hasSubvolumes bool
}

// ID identifies a claim or a host directory, and is a valid file name.
func (v *Volume) ID() string {
	return cmp.Or(string(v.ClaimUID), fmt.Sprintf("%.16x", sha256.Sum256([]byte(v.Claim))))
}

// Seen returns what Survey has seen of a volume, for a comparison with another backup.
func (v *Volume) Seen() presence.Seen {
	return presence.Seen{Filesystem: v.Filesystem, Created: v.Created, HasData: v.Bytes > 0}
}

// Omit excludes paths, relative to the top of a volume, from Survey and from all that reads the volume.
func (v *Volume) Omit(paths []string) {
	v.excludedPaths = paths
	v.omittedPaths = paths
	v.Uncovered = append([]string{}, paths...)
}

// dirName returns the name of a Directory in its pool.
func (v *Volume) dirName() string {
	_, name := dirpool.At(v.Path)
	return name
}

func (v *Volume) storageClass() string { return ptr.Deref(v.Spec.StorageClassName, "") }

// isHostPath reports whether the volume is at a path that Holdfast does not manage, and that containers may reach.
func (v *Volume) isHostPath() bool { return v.Kind == Path || v.Kind == File }

// fromBackup reports whether the volume's API objects are in a backup, and not in the node's store.
func (v *Volume) fromBackup() bool { return v.pv == nil }

// An Omission is something that a backup does not contain. Its JSON form is in the index of a
// backup.
type Omission struct {
	// Claim is set if the omission concerns a claim. Without Path, all of its data is omitted.
	Claim  string `json:"claim,omitempty"`
	Path   string `json:"path,omitempty"`
	Reason string `json:"reason"`
	// Missing indicates that the omission makes the backup incomplete, because the operator has not chosen it.
	Missing bool `json:"missing,omitempty"`
	// IsMount indicates that Path is another mount inside the volume.
	IsMount bool `json:"mount,omitempty"`
}

func (o Omission) String() string {
	switch {
	case strings.HasPrefix(o.Claim, "/"): // a host directory
		return cmp.Or(o.Path, o.Claim) + ": " + o.Reason
	case o.Claim != "" && o.Path != "":
		return fmt.Sprintf("%s in claim %s: %s", o.Path, o.Claim, o.Reason)
	case o.Claim != "":
		return fmt.Sprintf("the data of claim %s: %s", o.Claim, o.Reason)
	case o.Path != "":
		return o.Path + ": " + o.Reason
	default:
		return o.Reason
	}
}

// Objects are the API objects that describe a node's volumes.
type Objects struct {
	Claims  []*corev1.PersistentVolumeClaim
	Volumes []*corev1.PersistentVolume
	// Writable has the paths of the hostPath volumes that pods can write.
	Writable []string
	// WritableSince has the age of those paths, as far as it is known.
	WritableSince FirstTimes
	Mounts        PodMounts
}

// FirstTimes has, for paths of the host, the creation time of the oldest object that lets pods write there.
type FirstTimes map[string]time.Time

// Add records that an object of some age lets pods write to paths.
func (f FirstTimes) Add(created time.Time, paths ...string) {
	for _, path := range paths {
		path = filepath.Clean(path)
		if first, ok := f[path]; !ok || created.Before(first) {
			f[path] = created
		}
	}
}

// List returns the volumes of the bound claims, sorted by claim, and the data that they do not cover.
func (o Objects) List() (volumes []*Volume, omitted []Omission) {
	for _, claim := range o.Claims {
		v, err := o.volumeOf(claim)
		switch {
		case lifecycle.Ephemeral(claim):
			omitted = append(omitted, Omission{Claim: key(claim), Reason: "it is an ephemeral volume"})
		case errors.Is(err, ErrNoVolume) && claim.Spec.VolumeName == "":
			// A claim that was never bound has no data.
		case errors.Is(err, ErrNoVolume):
			// The API accepts any text in this field, but no PersistentVolume has a longer name.
			reason := fmt.Sprintf("it has lost its PersistentVolume %.253s", claim.Spec.VolumeName)
			omitted = append(omitted, Omission{Claim: key(claim), Reason: reason})
		case err != nil:
			omitted = append(omitted, Omission{Claim: key(claim), Reason: err.Error(), Missing: true})
		default:
			volumes = append(volumes, v)
		}
	}

	for _, pv := range o.Volumes {
		if pv.Status.Phase == corev1.VolumeReleased {
			reason := fmt.Sprintf("the data of PersistentVolume %s, whose claim %s was deleted", pv.Name, localpv.ClaimName(pv))
			omitted = append(omitted, Omission{Reason: reason})
		}
	}
	slices.SortFunc(volumes, func(a, b *Volume) int { return cmp.Compare(a.Claim, b.Claim) })
	slices.SortFunc(omitted, func(a, b Omission) int { return cmp.Compare(a.String(), b.String()) })
	return volumes, omitted
}

// Claim returns the claim NAMESPACE/NAME, or nil.
func (o Objects) Claim(name string) *corev1.PersistentVolumeClaim {
	for _, claim := range o.Claims {
		if key(claim) == name {
			return claim
		}
	}
	return nil
}

// Locate returns the directory or device of a claim or a host path, joined with a subPath and without symlinks. For a
// claim without a volume on this host, the claim's name takes the place of the directory.
func (g *Gate) Locate(objects Objects, name, subPath string) string {
	top := g.confine(name)
	if !filepath.IsAbs(name) {
		v, err := objects.Find(name)
		if err != nil {
			return filepath.Join(name, subPath)
		}
		top = g.pathOf(v)
	}
	return g.mounts().Resolve(filepath.Join(top, subPath))
}

// Find returns the volume of the claim NAMESPACE/NAME.
func (o Objects) Find(name string) (*Volume, error) {
	claim := o.Claim(name)
	if claim == nil {
		return nil, errNoClaim
	}
	return o.volumeOf(claim)
}

// ErrNoVolume is returned for a claim that does not exist or is not bound.
var ErrNoVolume = errors.New("no volume")

var errNoClaim = fmt.Errorf(`%w: the claim does not exist (see "holdfast kubectl get pvc -A")`, ErrNoVolume)

func key(claim *corev1.PersistentVolumeClaim) string { return claim.Namespace + "/" + claim.Name }

func (o Objects) volumeOf(claim *corev1.PersistentVolumeClaim) (*Volume, error) {
	for _, pv := range o.Volumes {
		if claim.Spec.VolumeName == pv.Name && localpv.ClaimUID(pv) == claim.UID {
			return describe(claim, pv)
		}
	}
	return nil, fmt.Errorf("%w: the claim is not bound", ErrNoVolume)
}

// describe returns the Volume of a bound claim, and determines its Kind.
func describe(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) (*Volume, error) {
	if !onHost(pv) {
		return nil, fmt.Errorf("PersistentVolume %s is neither local nor hostPath, so only the tools of its storage can read it", pv.Name)
	}
	v := &Volume{
		Claim:    key(claim),
		ClaimUID: claim.UID,
		Path:     localpv.Path(pv),
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes:      claim.Spec.AccessModes,
			Resources:        claim.Spec.Resources,
			StorageClassName: claim.Spec.StorageClassName,
			VolumeMode:       claim.Spec.VolumeMode,
		},
		pv:    pv,
		claim: claim,
	}
	switch {
	case localpv.Mode(pv) == corev1.PersistentVolumeBlock:
		v.Kind = Block
	case dirpool.VolumeAt(v.Path) == pv.Name:
		v.Kind = Directory
	case metav1.HasAnnotation(pv.ObjectMeta, diskprobe.Annotation):
		v.Kind = Disk
	case pv.Spec.Local != nil && isDevice(v.Path):
		v.Kind = Disk
	default:
		v.Kind = Path
	}
	return v, nil
}

func onHost(pv *corev1.PersistentVolume) bool { return pv.Spec.Local != nil || pv.Spec.HostPath != nil }

func isDevice(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().Type() == fs.ModeDevice
}
