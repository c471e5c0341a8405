// Package settings is the provisioner's configuration: the ConfigMap of
// kubernetes-sigs/sig-storage-local-static-provisioner with its defaults, and the
// keys that Holdfast adds.
//
// Settings are not modified once complete, so goroutines may share them.
package settings

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/diskselector"
)

// Settings has one field for each key of the ConfigMap.
type Settings struct {
	// StorageClassMap configures where the volumes of each StorageClass are discovered.
	StorageClassMap map[string]Class `json:"storageClassMap,omitempty"`
	// NodeLabelsForPV names labels of the Node that are copied to new PVs.
	NodeLabelsForPV []string `json:"nodeLabelsForPV,omitempty"`
	// LabelsForPV are added to new PVs, and override the Node's.
	LabelsForPV map[string]string `json:"labelsForPV,omitempty"`
	// UseAlphaAPI also writes the node affinity as the annotation of Kubernetes 1.9.
	UseAlphaAPI bool `json:"useAlphaAPI,omitempty"`
	// UseJobForCleaning cleans block devices in Jobs instead of in this process.
	UseJobForCleaning bool `json:"useJobForCleaning,omitempty"`
	// JobTolerations are set on the pods of cleanup Jobs.
	JobTolerations []v1.Toleration `json:"jobTolerations,omitempty"`
	// MinResyncPeriod is the minimum time between two resyncs of all volumes; the maximum is twice
	// that. Default: 5m.
	MinResyncPeriod metav1.Duration `json:"minResyncPeriod,omitzero"`
	// UseNodeNameOnly omits the Node's UID from the provisioner's name.
	UseNodeNameOnly bool `json:"useNodeNameOnly,omitempty"`
	// SetPVOwnerRef makes the Node the owner of new PVs.
	SetPVOwnerRef bool `json:"setPVOwnerRef,omitempty"`
	// RemoveNodeNotReadyTaint removes the taints with the key
	// ProvisionerNotReadyNodeTaintKey once every class has been discovered.
	RemoveNodeNotReadyTaint         bool   `json:"removeNodeNotReadyTaint,omitempty"`
	ProvisionerNotReadyNodeTaintKey string `json:"provisionerNotReadyNodeTaintKey,omitempty"`

	// DirectoryClassMap configures where the volumes of each StorageClass are created on demand.
	DirectoryClassMap map[string]dirpool.Class `json:"directoryClassMap,omitempty"`
	// MaxConcurrentCleanings is how many volumes are cleaned at once. Default: 4.
	MaxConcurrentCleanings int `json:"maxConcurrentCleanings,omitempty"`
	// CleanBytesPerSecond limits the I/O of all built-in cleaners together.
	// Default: no limit.
	CleanBytesPerSecond resource.Quantity `json:"cleanBytesPerSecond,omitzero"`
}

// A Class describes the volumes in one discovery directory.
type Class struct {
	// HostDir is the directory as the kubelet sees it. Required.
	HostDir string `json:"hostDir"`
	// MountDir is the same directory as the provisioner sees it. Required.
	MountDir string `json:"mountDir"`
	// BlockCleanerCommand cleans the device named by LOCAL_PV_BLKDEVICE. Default,
	// unless BlockCleaner is set: /scripts/blkdiscard.sh. Upstream's default,
	// quick_reset.sh, leaves data on a device that cannot discard.
	BlockCleanerCommand []string `json:"blockCleanerCommand,omitempty"`
	// VolumeMode is Filesystem (default) or Block.
	VolumeMode v1.PersistentVolumeMode `json:"volumeMode,omitempty"`
	// AccessMode defaults to ReadWriteOnce.
	AccessMode v1.PersistentVolumeAccessMode `json:"accessMode,omitempty"`
	// FSType is the filesystem with which the kubelet formats a device. Default: the kubelet's.
	FSType string `json:"fsType,omitempty"`
	// NamePattern selects entries by comma-separated globs. Default: *.
	NamePattern string `json:"namePattern,omitempty"`
	// Selector adds terms to the node affinity; any one of them may match.
	Selector []v1.NodeSelectorTerm `json:"selector,omitempty"`

	// LabelsForPV are set on the new and the unbound PVs of this class. They override the labels for all classes.
	LabelsForPV map[string]string `json:"labelsForPV,omitempty"`
	// DeviceSelector selects devices by their properties. The provisioner then creates HostDir and
	// maintains a link to each of them in it. Default: none.
	DeviceSelector *diskselector.Selector `json:"deviceSelector,omitempty"`
	// BlockCleaner is a built-in cleaner, in place of BlockCleanerCommand.
	BlockCleaner *cleaner.Spec `json:"blockCleaner,omitempty"`
	// FSCleanerCommand cleans the mount point named by LOCAL_PV_FILESYSTEM.
	// Default: its contents are removed.
	FSCleanerCommand []string `json:"fsCleanerCommand,omitempty"`
	// CleanTimeout limits one cleaning attempt. Default: 168h, because several passes over a large
	// hard disk take days.
	CleanTimeout metav1.Duration `json:"cleanTimeout,omitzero"`
	// DirtyVolumePolicy defaults to Hold.
	DirtyVolumePolicy Policy `json:"dirtyVolumePolicy,omitempty"`
	// AllowedSignatures are the signatures, by blkid's names, that a new device
	// may carry and still be wiped or offered by the policy; "*" allows all.
	// Default: none.
	AllowedSignatures []string `json:"allowedSignatures,omitempty"`
	// Allow disables the safety checks systemDisk and mountedElsewhere.
	Allow []diskprobe.HazardKind `json:"allow,omitempty"`
	// LostVolumePolicy applies to a bound volume that has been replaced by an empty one for
	// LostVolumeGracePeriod. Default: Report, after DefaultLostVolumeGracePeriod.
	LostVolumePolicy      LostVolumePolicy `json:"lostVolumePolicy,omitempty"`
	LostVolumeGracePeriod metav1.Duration  `json:"lostVolumeGracePeriod,omitzero"`
}

// A LostVolumePolicy says what happens to the claim of a volume whose data is lost.
type LostVolumePolicy string

// The policies for lost volumes.
const (
	Report      LostVolumePolicy = "Report"      // emit an event on the claim
	DeleteClaim LostVolumePolicy = "DeleteClaim" // also delete the claim and its pods, so that their controller recreates them
)

// DefaultLostVolumeGracePeriod leaves time for mounts and links that appear late during a boot.
const DefaultLostVolumeGracePeriod = 5 * time.Minute

// A Policy determines what happens to a volume that may contain data and has no PV.
type Policy string

// The policies. None wipes data that a PV retained, and none offers the data of an earlier claim.
const (
	Hold  Policy = "Hold"  // wait until an operator empties or wipes it
	Wipe  Policy = "Wipe"  // wipe it, then offer it
	Offer Policy = "Offer" // offer it with its data, if no claim ever had it
)

// Complete applies the defaults and returns all validation errors. It is idempotent.
func (s *Settings) Complete() error {
	s.MinResyncPeriod.Duration = cmp.Or(s.MinResyncPeriod.Duration, 5*time.Minute)
	s.MaxConcurrentCleanings = cmp.Or(s.MaxConcurrentCleanings, 4)

	var p problems
	p.check(s.MinResyncPeriod.Duration >= time.Second, "minResyncPeriod: must be at least 1s")
	p.check(s.MaxConcurrentCleanings > 0, "maxConcurrentCleanings: must be at least 1")
	p.check(s.CleanBytesPerSecond.Sign() >= 0, "cleanBytesPerSecond: must not be negative")
	p.check(!s.RemoveNodeNotReadyTaint || s.ProvisionerNotReadyNodeTaintKey != "",
		"provisionerNotReadyNodeTaintKey: required with removeNodeNotReadyTaint")
	for _, err := range metavalidation.ValidateLabels(s.LabelsForPV, field.NewPath("labelsForPV")) {
		p = append(p, err)
	}

	for _, name := range s.ClassNames() {
		c := s.StorageClassMap[name].withDefaults()
		s.StorageClassMap[name] = c
		p.check(len(validation.IsDNS1123Subdomain(name)) == 0, "storageClassMap: %q is not a valid name for a StorageClass", name)
		for _, err := range c.validate(s.UseJobForCleaning) {
			p = append(p, fmt.Errorf("storageClassMap.%s.%w", name, err))
		}
		for _, other := range s.ClassNames() {
			sharesDir := other != name && filepath.Clean(s.StorageClassMap[other].HostDir) == c.HostDir
			p.check(c.DeviceSelector == nil || !sharesDir,
				"storageClassMap.%s.hostDir: a class with a deviceSelector cannot share its directory with class %s", name, other)
		}
	}
	p = append(p, s.validateDirectories()...)
	return errors.Join(p...)
}

func (s *Settings) validateDirectories() problems {
	p := problems{dirpool.CheckClasses("directoryClassMap", s.DirectoryClassMap)}
	for _, name := range slices.Sorted(maps.Keys(s.DirectoryClassMap)) {
		for _, other := range s.ClassNames() {
			p.check(name != other, "directoryClassMap.%s: is in storageClassMap, too", name)
			p.check(!slices.Contains(s.DirectoryClassMap[name].Aliases, other), "directoryClassMap.%s.aliases: %q is a class in storageClassMap", name, other)
			// A disk that contains a pool would be offered, and wiped with all its volumes.
			p.check(!s.DirectoryClassMap[name].Overlaps(s.StorageClassMap[other].HostDir),
				"directoryClassMap.%s.hostDir: overlaps the discovery directory of class %s", name, other)
			adopted := dirpool.Class{HostDir: s.DirectoryClassMap[name].AdoptFrom}
			p.check(adopted.HostDir == "" || !adopted.Overlaps(s.StorageClassMap[other].HostDir),
				"directoryClassMap.%s.adoptFrom: overlaps the discovery directory of class %s", name, other)
		}
	}
	return p
}

// ClassNames returns the keys of StorageClassMap, sorted.
func (s *Settings) ClassNames() []string {
	return slices.Sorted(maps.Keys(s.StorageClassMap))
}

func (c Class) withDefaults() Class {
	if c.HostDir != "" && c.MountDir != "" {
		c.HostDir = filepath.Clean(c.HostDir)
		c.MountDir = filepath.Clean(c.MountDir)
	}
	if c.BlockCleanerCommand == nil && c.BlockCleaner == nil {
		c.BlockCleanerCommand = []string{"/scripts/blkdiscard.sh"}
	}
	c.VolumeMode = cmp.Or(c.VolumeMode, v1.PersistentVolumeFilesystem)
	c.AccessMode = cmp.Or(c.AccessMode, v1.ReadWriteOnce)
	c.NamePattern = cmp.Or(c.NamePattern, "*")
	c.CleanTimeout.Duration = cmp.Or(c.CleanTimeout.Duration, 7*24*time.Hour)
	c.DirtyVolumePolicy = cmp.Or(c.DirtyVolumePolicy, Hold)
	return c
}

func (c Class) validate(usesJobs bool) (p problems) {
	p.check(filepath.IsAbs(c.HostDir), "hostDir: an absolute path is required, got %q", c.HostDir)
	p.check(filepath.IsAbs(c.MountDir), "mountDir: an absolute path is required, got %q", c.MountDir)
	oneOf(&p, "volumeMode", c.VolumeMode, v1.PersistentVolumeFilesystem, v1.PersistentVolumeBlock)
	oneOf(&p, "accessMode", c.AccessMode, v1.ReadWriteOnce, v1.ReadWriteOncePod, v1.ReadOnlyMany, v1.ReadWriteMany)
	oneOf(&p, "dirtyVolumePolicy", c.DirtyVolumePolicy, Hold, Wipe, Offer)
	oneOf(&p, "lostVolumePolicy", cmp.Or(c.LostVolumePolicy, Report), Report, DeleteClaim)
	p.check(c.LostVolumeGracePeriod.Duration >= 0, "lostVolumeGracePeriod: must not be negative")
	for _, hazard := range c.Allow {
		oneOf(&p, "allow", hazard, diskprobe.SystemDisk, diskprobe.MountedElsewhere)
	}

	for _, err := range metavalidation.ValidateLabels(c.LabelsForPV, field.NewPath("labelsForPV")) {
		p = append(p, err)
	}
	for _, key := range slices.Sorted(maps.Keys(c.LabelsForPV)) {
		p.check(!strings.HasPrefix(key, "holdfast.dev/"), "labelsForPV: %q has the prefix of the provisioner's own labels; use another", key)
	}

	for glob := range strings.SplitSeq(c.NamePattern, ",") {
		_, err := path.Match(glob, "") // unlike filepath's, it checks the whole pattern
		p.check(err == nil, "namePattern: %q is not a valid glob", glob)
	}
	if c.DeviceSelector != nil {
		err := c.DeviceSelector.Validate()
		p.check(err == nil, "deviceSelector: %w", err)
		p.check(c.NamePattern == "*", "namePattern: does not apply to selected devices; use deviceSelector.paths")
	}
	if c.BlockCleaner == nil {
		p.check(len(c.BlockCleanerCommand) > 0, "blockCleanerCommand: is empty; name a command or leave the key out")
	} else {
		err := c.BlockCleaner.Validate(diskprobe.Block)
		p.check(err == nil, "blockCleaner: %w", err)
		p.check(c.BlockCleanerCommand == nil, "blockCleaner: set either this or blockCleanerCommand")
		p.check(!usesJobs, "blockCleaner: a Job runs a command; use blockCleanerCommand or turn useJobForCleaning off")
	}

	p.check(c.FSCleanerCommand == nil || len(c.FSCleanerCommand) > 0, "fsCleanerCommand: is empty; name a command or leave the key out")
	p.check(c.CleanTimeout.Duration > 0, "cleanTimeout: must be positive")
	p.check(len(c.AllowedSignatures) == 0 || c.DirtyVolumePolicy != Hold, "allowedSignatures: needs dirtyVolumePolicy Wipe or Offer")
	return p
}

// Matches reports whether NamePattern selects the entry of that name.
func (c Class) Matches(name string) bool {
	for glob := range strings.SplitSeq(c.NamePattern, ",") {
		if ok, _ := path.Match(glob, name); ok { // Complete has checked the syntax
			return true
		}
	}
	return false
}

// Accepts reports whether an entry of that kind can serve the volume mode.
func (c Class) Accepts(kind diskprobe.Kind) bool {
	return kind == diskprobe.Block || c.VolumeMode != v1.PersistentVolumeBlock
}

// MountPath translates the host path of an entry into the provisioner's view.
// It reports false for anything but a direct child of HostDir.
func (c Class) MountPath(hostPath string) (string, bool) {
	if hostPath != filepath.Clean(hostPath) || hostPath == c.HostDir || filepath.Dir(hostPath) != c.HostDir {
		return "", false
	}
	return filepath.Join(c.MountDir, filepath.Base(hostPath)), true
}

// Cleaner returns how an entry of that kind is cleaned.
func (c Class) Cleaner(kind diskprobe.Kind) cleaner.Spec {
	switch {
	case kind == diskprobe.Filesystem:
		return cleaner.Spec{Command: c.FSCleanerCommand}
	case c.BlockCleaner != nil:
		return *c.BlockCleaner
	}
	return cleaner.Spec{Command: c.BlockCleanerCommand}
}

// AllowsSignatures reports whether AllowedSignatures covers all of found.
func (c Class) AllowsSignatures(found []string) bool {
	if slices.Contains(c.AllowedSignatures, "*") {
		return true
	}
	for _, signature := range found {
		if !slices.Contains(c.AllowedSignatures, signature) {
			return false
		}
	}
	return true
}

type problems []error

// check adds a problem unless ok is true.
func (p *problems) check(ok bool, format string, args ...any) {
	if !ok {
		*p = append(*p, fmt.Errorf(format, args...))
	}
}

func oneOf[T ~string](p *problems, key string, got T, valid ...T) {
	p.check(slices.Contains(valid, got), "%s: %q is not one of %v", key, got, valid)
}
