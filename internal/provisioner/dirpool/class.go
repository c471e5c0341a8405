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
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// A Class configures where the volumes of one StorageClass are created. It is an entry of
// directoryClassMap.
type Class struct {
	// HostDir is the pool, as an absolute path on the host. Required.
	HostDir string `json:"hostDir"`
	// MountDir is where this process sees HostDir. Default: HostDir.
	MountDir string `json:"mountDir,omitempty"`
	// Capacity limits the sum of the volumes' sizes. A value above the filesystem's size
	// overcommits it. Default: the capacity of the filesystem.
	Capacity *resource.Quantity `json:"capacity,omitempty"`
	// Quota selects whether new volumes get an enforced size limit. Default: Auto.
	Quota Quota `json:"quota,omitempty"`
	// TrashPeriod is how long a deleted volume can be undeleted; 0 disables that. Default: 24h on a
	// standalone node, and 0 in a cluster.
	TrashPeriod *metav1.Duration `json:"trashPeriod,omitempty"`
	// Aliases are the names of further StorageClasses that this class serves. Their volumes count
	// against its Capacity.
	Aliases []string `json:"aliases,omitempty"`
	// AdoptFrom is a host directory with existing data, such as the storage directory of
	// rancher.io/local-path. A new claim gets its subdirectory there, if it has one, instead of an
	// empty volume. This process must see it at the same path. Default: none.
	AdoptFrom string `json:"adoptFrom,omitempty"`
}

// Pool returns the pool as this process sees it.
func (c Class) Pool() Pool { return Pool(filepath.Clean(cmp.Or(c.MountDir, c.HostDir))) }

// HostPath returns the host path that pods mount for the volume name.
func (c Class) HostPath(name string) string { return Pool(c.HostDir).Path(name) }

// SharesPool reports whether two classes are configured with the same directory.
func (c Class) SharesPool(other Class) bool {
	return filepath.Clean(c.HostDir) == filepath.Clean(other.HostDir) && c.Pool() == other.Pool()
}

// Overlaps reports whether the host path dir is the pool, is inside it or contains it.
func (c Class) Overlaps(dir string) bool {
	return fspath.Within(dir, c.HostDir) || fspath.Within(c.HostDir, dir)
}

// CheckClasses returns all errors in classes, which are keyed by StorageClass name. field is their
// path in the configuration.
func CheckClasses(field string, classes map[string]Class) error {
	var errs []error
	names := slices.Sorted(maps.Keys(classes))
	aliases := map[string]bool{}
	for i, name := range names {
		c := classes[name]
		invalid := func(format string, args ...any) {
			errs = append(errs, fmt.Errorf("%s.%s%s", field, name, fmt.Sprintf(format, args...)))
		}
		if problems := validation.IsDNS1123Subdomain(name); len(problems) > 0 {
			invalid(": not a valid StorageClass name: %s", strings.Join(problems, "; "))
		}
		if !filepath.IsAbs(c.HostDir) || filepath.Clean(c.HostDir) == "/" {
			invalid(".hostDir: %q: want the absolute path of a directory for the volumes, such as /srv/volumes", c.HostDir)
		}
		if c.MountDir != "" && !filepath.IsAbs(c.MountDir) {
			invalid(".mountDir: %q: want an absolute path", c.MountDir)
		}
		if c.AdoptFrom != "" && !filepath.IsAbs(c.AdoptFrom) {
			invalid(".adoptFrom: %q: want an absolute path", c.AdoptFrom)
		}
		for _, other := range names {
			if c.AdoptFrom != "" && classes[other].Overlaps(c.AdoptFrom) {
				invalid(".adoptFrom: it overlaps the hostDir of class %s: use separate directories", other)
			}
		}
		if c.Capacity != nil && c.Capacity.Sign() < 0 {
			invalid(".capacity: %s: want a size, such as 100Gi", c.Capacity)
		}
		if !slices.Contains([]Quota{"", QuotaAuto, QuotaRequired, QuotaImage, QuotaNever}, c.Quota) {
			invalid(".quota: %q: want %s, %s, %s or %s", c.Quota, QuotaAuto, QuotaRequired, QuotaImage, QuotaNever)
		}
		if c.TrashPeriod != nil && c.TrashPeriod.Duration < 0 {
			invalid(".trashPeriod: %s: want a duration, such as 24h, or 0s for no trash", c.TrashPeriod.Duration)
		}
		for _, alias := range c.Aliases {
			if problems := validation.IsDNS1123Subdomain(alias); len(problems) > 0 {
				invalid(".aliases: %q is not a valid StorageClass name: %s", alias, strings.Join(problems, "; "))
			} else if slices.Contains(names, alias) || aliases[alias] {
				invalid(".aliases: %q is already the name or an alias of a class", alias)
			}
			aliases[alias] = true
		}
		for _, other := range names[:i] {
			o := classes[other]
			overlaps := c.Overlaps(o.HostDir) || c.Pool() == o.Pool()
			if overlaps && !c.SharesPool(o) {
				invalid(": its directory overlaps that of class %s: use the same hostDir and mountDir, or separate directories", other)
			}
		}
	}
	return errors.Join(errs...)
}
