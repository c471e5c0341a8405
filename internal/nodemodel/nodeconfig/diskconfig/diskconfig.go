// Package diskconfig defines the disks section of a node's configuration. It derives the
// provisioner's settings and the StorageClasses from it, and installs those classes in the embedded
// API.
package diskconfig

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/storage/volume"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/diskselector"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// BuiltIn is the class of directory volumes that every node has. The name is the one that k3s uses,
// and that many manifests therefore request.
const BuiltIn = "local-path"

// Config is the disks section. Its keys are those of the provisioner's ConfigMap that apply to a
// standalone node. The zero value defines only the class BuiltIn.
type Config struct {
	// DefaultClass serves claims that name no class; "" disables it. Default: BuiltIn.
	DefaultClass *string `json:"defaultClass,omitempty"`
	// DirectoryClassMap lists the classes whose volumes are created on demand.
	DirectoryClassMap map[string]DirectoryClass `json:"directoryClassMap,omitempty"`
	// StorageClassMap lists the classes whose volumes are discovered in a directory.
	StorageClassMap map[string]DiskClass `json:"storageClassMap,omitempty"`
	// WaitForMounts makes a pod wait while the disk of its hostPath, local or adopted volume is not
	// mounted. Otherwise it starts, and the node warns. Default: true.
	WaitForMounts *bool `json:"waitForMounts,omitempty"`
	// Confine prevents pods from writing outside the root directory and the pools, as suits a copy of
	// another node. It cannot be combined with StorageClassMap or AdoptFrom. Default: false.
	Confine bool `json:"confine,omitempty"`
	// MaxConcurrentCleanings and CleanBytesPerSecond are as in [settings.Settings].
	MaxConcurrentCleanings int               `json:"maxConcurrentCleanings,omitempty"`
	CleanBytesPerSecond    resource.Quantity `json:"cleanBytesPerSecond,omitzero"`
}

// A DirectoryClass is a class of directory volumes. HostDir is optional for BuiltIn.
type DirectoryClass struct {
	dirpool.Class
	// ReclaimPolicy applies to new volumes: Delete (default) or Retain.
	ReclaimPolicy corev1.PersistentVolumeReclaimPolicy `json:"reclaimPolicy,omitempty"`
}

// A DiskClass is a class of disks and mount points. MountDir defaults to HostDir, which is optional
// with a DeviceSelector.
type DiskClass struct {
	settings.Class
	// ReclaimPolicy applies to new volumes: Delete (default) or Retain.
	ReclaimPolicy corev1.PersistentVolumeReclaimPolicy `json:"reclaimPolicy,omitempty"`
}

// Default returns the name of the default class; "" if there is none.
func (c Config) Default() string {
	if c.DefaultClass == nil {
		return BuiltIn
	}
	return *c.DefaultClass
}

// NoteEmptyKeys sets [diskselector.Selector.EmptyKeys] from the configuration file that c was decoded from. To
// the decoder, an empty key is the same as none.
func (c Config) NoteEmptyKeys(file []byte) {
	var written struct {
		Disks struct {
			StorageClassMap map[string]struct{ DeviceSelector map[string]any }
		}
	}
	_ = yaml.Unmarshal(file, &written) // the file has been decoded into a stricter type
	for name, class := range c.StorageClassMap {
		conditions := written.Disks.StorageClassMap[name].DeviceSelector
		for _, key := range slices.Sorted(maps.Keys(conditions)) {
			if diskselector.IsEmpty(conditions[key]) {
				class.DeviceSelector.EmptyKeys = append(class.DeviceSelector.EmptyKeys, key)
			}
		}
	}
}

// EmptyKeys returns the paths in c of the [diskselector.Selector.EmptyKeys] of all classes.
func (c Config) EmptyKeys() (fields []string) {
	for name, class := range c.StorageClassMap {
		if class.DeviceSelector == nil {
			continue
		}
		for _, key := range class.DeviceSelector.EmptyKeys {
			fields = append(fields, "storageClassMap."+name+".deviceSelector."+key)
		}
	}
	slices.Sort(fields)
	return fields
}

// Settings returns the provisioner's settings, or all errors in c. pool is the default HostDir of
// BuiltIn. For a class with a device selector, the default HostDir is the class's name below links.
func (c Config) Settings(pool, links string) (*settings.Settings, error) {
	s := &settings.Settings{
		StorageClassMap:        map[string]settings.Class{},
		DirectoryClassMap:      c.DirectoryClasses(pool),
		MaxConcurrentCleanings: c.MaxConcurrentCleanings,
		CleanBytesPerSecond:    c.CleanBytesPerSecond,
		UseNodeNameOnly:        true, // the Node is recreated, with a new UID, if it is deleted
	}
	for name, class := range c.StorageClassMap {
		if class.DeviceSelector != nil {
			class.HostDir = cmp.Or(class.HostDir, filepath.Join(links, name))
		}
		class.MountDir = cmp.Or(class.MountDir, class.HostDir)
		s.StorageClassMap[name] = class.Class
	}

	errSettings := s.Complete()
	errClasses := c.checkStorageClasses()
	errConfine := c.checkConfine()
	if err := errors.Join(errSettings, errClasses, errConfine); err != nil {
		return nil, fielderror.Errorf("disks", "%w", err)
	}
	return s, nil
}

func (c Config) checkConfine() error {
	usesHost := len(c.StorageClassMap) > 0
	for _, class := range c.DirectoryClassMap {
		if class.AdoptFrom != "" {
			usesHost = true
		}
	}
	if c.Confine && usesHost {
		return errors.New("confine: pods could use neither the disks of storageClassMap nor the directories of adoptFrom: remove those, or confine")
	}
	return nil
}

func (c Config) checkStorageClasses() error {
	var errs []error
	var names []string
	for _, class := range c.StorageClasses() {
		names = append(names, class.Name)
		if p := *class.ReclaimPolicy; p != corev1.PersistentVolumeReclaimDelete && p != corev1.PersistentVolumeReclaimRetain {
			errs = append(errs, fmt.Errorf("reclaimPolicy of class %s: %q: want Delete or Retain", class.Name, p))
		}
	}
	if name := c.Default(); name != "" && !slices.Contains(names, name) {
		errs = append(errs, fmt.Errorf(`defaultClass: %q: want one of %q, or "" for none`, name, names))
	}
	return errors.Join(errs...)
}

// directoryClasses returns DirectoryClassMap with BuiltIn.
func (c Config) directoryClasses() map[string]DirectoryClass {
	all := map[string]DirectoryClass{BuiltIn: {}}
	maps.Copy(all, c.DirectoryClassMap)
	return all
}

// DirectoryClasses returns the directory classes with their defaults, by name. pool is as for Settings.
func (c Config) DirectoryClasses(pool string) map[string]dirpool.Class {
	classes := map[string]dirpool.Class{}
	for name, class := range c.directoryClasses() {
		if name == BuiltIn {
			class.HostDir = cmp.Or(class.HostDir, pool)
		}
		classes[name] = class.Class
	}
	return classes
}

// Confined returns the settings of a copy of the node, which shares no storage with its original: it
// has no disk classes, and all its directory classes use pool.
func (c Config) Confined(pool string) Config {
	if _, isDisk := c.StorageClassMap[c.Default()]; isDisk {
		c.DefaultClass = nil
	}
	c.StorageClassMap = nil
	c.Confine = true
	c.DirectoryClassMap = maps.Clone(c.DirectoryClassMap)
	for name, class := range c.DirectoryClassMap {
		class.HostDir = pool
		class.MountDir = ""
		class.AdoptFrom = ""
		if class.Quota == dirpool.QuotaRequired {
			class.Quota = dirpool.QuotaAuto
		}
		c.DirectoryClassMap[name] = class
	}
	return c
}

// StorageClasses returns a StorageClass for each class and each alias, sorted by name.
func (c Config) StorageClasses() []*storagev1.StorageClass {
	var all []*storagev1.StorageClass
	add := func(name, provisioner string, policy corev1.PersistentVolumeReclaimPolicy) {
		all = append(all, &storagev1.StorageClass{
			ObjectMeta:           metav1.ObjectMeta{Name: name},
			Provisioner:          provisioner,
			ReclaimPolicy:        new(cmp.Or(policy, corev1.PersistentVolumeReclaimDelete)),
			VolumeBindingMode:    new(storagev1.VolumeBindingWaitForFirstConsumer),
			AllowVolumeExpansion: new(true),
		})
	}
	for name, class := range c.directoryClasses() {
		add(name, dirpool.Provisioner, class.ReclaimPolicy)
		for _, alias := range class.Aliases {
			add(alias, dirpool.Provisioner, class.ReclaimPolicy)
		}
	}
	for name, class := range c.StorageClassMap {
		add(name, volume.NotSupportedProvisioner, class.ReclaimPolicy)
	}
	slices.SortFunc(all, func(a, b *storagev1.StorageClass) int { return cmp.Compare(a.Name, b.Name) })
	return all
}
