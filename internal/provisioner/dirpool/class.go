package dirpool

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation"
)

// A Class says where the volumes of one StorageClass are made. Its JSON names are those
// of an entry of directoryClassMap.
type Class struct {
	// HostDir is the pool, as an absolute path of the machine. Required.
	HostDir string `json:"hostDir"`
	// MountDir is where this process sees HostDir. Default: HostDir.
	MountDir string `json:"mountDir,omitempty"`
	// Capacity is what the sizes of the volumes may add up to. More than the filesystem
	// has overcommits it. Default: what the filesystem can hold.
	Capacity *resource.Quantity `json:"capacity,omitempty"`
	// Quota says whether new volumes get a hard size. Default Auto.
	Quota Quota `json:"quota,omitempty"`
}

// Pool returns the pool as this process sees it.
func (c Class) Pool() Pool { return Pool(filepath.Clean(cmp.Or(c.MountDir, c.HostDir))) }

// HostPath returns the path on the machine that pods mount of the volume name.
func (c Class) HostPath(name string) string { return Pool(c.HostDir).Path(name) }

// Overlaps reports whether dir, a path of the machine, is the pool, in it or above it.
func (c Class) Overlaps(dir string) bool {
	within := func(outer, inner string) bool {
		rel, err := filepath.Rel(outer, inner)
		return err == nil && filepath.IsLocal(rel)
	}
	return within(c.HostDir, dir) || within(dir, c.HostDir)
}

// CheckClasses returns everything that is wrong with classes, by the name of their
// StorageClass. field is their place in the configuration.
func CheckClasses(field string, classes map[string]Class) error {
	var errs []error
	names := slices.Sorted(maps.Keys(classes))
	for i, name := range names {
		c := classes[name]
		wrong := func(format string, args ...any) {
			errs = append(errs, fmt.Errorf("%s.%s%s", field, name, fmt.Sprintf(format, args...)))
		}
		if problems := validation.IsDNS1123Subdomain(name); len(problems) > 0 {
			wrong(": no name of a StorageClass: %s", strings.Join(problems, "; "))
		}
		if !filepath.IsAbs(c.HostDir) || filepath.Clean(c.HostDir) == "/" {
			wrong(".hostDir: %q: want the absolute path of a folder for the volumes, such as /srv/volumes", c.HostDir)
		}
		if c.MountDir != "" && !filepath.IsAbs(c.MountDir) {
			wrong(".mountDir: %q: want an absolute path", c.MountDir)
		}
		if c.Capacity != nil && c.Capacity.Sign() < 0 {
			wrong(".capacity: %s: want a size, such as 100Gi", c.Capacity)
		}
		if !slices.Contains([]Quota{"", QuotaAuto, QuotaRequired, QuotaNever}, c.Quota) {
			wrong(".quota: %q: want %s, %s or %s", c.Quota, QuotaAuto, QuotaRequired, QuotaNever)
		}
		for _, other := range names[:i] {
			if c.Overlaps(classes[other].HostDir) || c.Pool() == classes[other].Pool() {
				wrong(": its folder overlaps that of class %s: give each class its own", other)
			}
		}
	}
	return errors.Join(errs...)
}
