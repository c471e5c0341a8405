// Package diskselector selects block devices by their properties.
//
// A Linker maintains a link to each selected device in the discovery directory of a class. From
// there on a selected device is an ordinary entry, and passes the same checks before it is offered
// or wiped as an entry that an operator linked.
package diskselector

import (
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// A Selector matches the devices that satisfy all of its fields. At least one must be set.
type Selector struct {
	// MinSize and MaxSize are inclusive bounds.
	MinSize *resource.Quantity `json:"minSize,omitempty"`
	MaxSize *resource.Quantity `json:"maxSize,omitempty"`
	// Models are globs, one of which must match the model that the disk reports.
	Models []string `json:"models,omitempty"`
	// Rotational selects hard disks if true, and solid-state disks if false.
	Rotational *bool `json:"rotational,omitempty"`
	// Paths are globs in /dev, one of which must lead to the device. A partition matches only if
	// its disk's paths do not. Default: whole physical disks.
	Paths []string `json:"paths,omitempty"`

	// Frozen indicates that a condition may be missing, as after a typo. A [Linker] then keeps the links of
	// the devices that match, and adds none.
	Frozen bool `json:"-"`
	// EmptyKeys are the conditions that were written without a value, as by an unset variable of a template. They
	// freeze a class which has no disk yet. Earlier releases accepted them, so a class that has disks selects more.
	EmptyKeys []string `json:"-"`
}

// EmptyKeyEffect continues the name of one of [Selector.EmptyKeys] in a warning.
const EmptyKeyEffect = "has no value, so a class that has no disk yet selects none"

// IsEmpty reports whether a condition, decoded into an empty interface, has no value.
func IsEmpty(condition any) bool {
	list, isList := condition.([]any)
	return condition == nil || isList && len(list) == 0
}

// Validate returns all errors in s.
func (s *Selector) Validate() error {
	var errs []error
	hasSize := s.MinSize != nil || s.MaxSize != nil
	hasGlobs := len(s.Models) > 0 || len(s.Paths) > 0
	if !hasSize && !hasGlobs && s.Rotational == nil {
		errs = append(errs, errors.New("it would match every disk: set minSize, maxSize, models, rotational or paths"))
	}
	isMinInvalid := s.MinSize != nil && s.MinSize.Sign() < 0
	isMaxInvalid := s.MaxSize != nil && s.MaxSize.Sign() <= 0
	if isMinInvalid || isMaxInvalid {
		errs = append(errs, errors.New("minSize and maxSize: want a size, such as 500Gi"))
	}
	if s.MinSize != nil && s.MaxSize != nil && s.MinSize.Cmp(*s.MaxSize) > 0 {
		errs = append(errs, fmt.Errorf("minSize: %s is above maxSize %s", s.MinSize, s.MaxSize))
	}

	for _, glob := range s.Models {
		if _, err := path.Match(glob, ""); err != nil || glob == "" {
			errs = append(errs, fmt.Errorf("models: %q is not a valid glob", glob))
		}
	}
	for _, glob := range s.Paths {
		if _, err := path.Match(glob, ""); err != nil || !strings.HasPrefix(path.Clean(glob), "/dev/") {
			errs = append(errs, fmt.Errorf("paths: %q: want a glob in /dev, such as /dev/nvme*n1", glob))
		}
	}
	return errors.Join(errs...)
}

// Select returns the devices that a valid selector matches.
func (s *Selector) Select(devices []diskprobe.Device) []diskprobe.Device {
	atPaths := map[uint64]bool{}
	for _, glob := range s.Paths {
		paths, _ := filepath.Glob(glob) // Validate has checked the syntax
		for _, path := range paths {
			atPaths[deviceAt(path)] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(devices), func(d diskprobe.Device) bool { return !s.matches(d, atPaths) })
}

// matches evaluates s for one device. atPaths has the numbers of the devices that Paths lead to.
func (s *Selector) matches(d diskprobe.Device, atPaths map[uint64]bool) bool {
	switch {
	case !s.matchesPaths(d, atPaths):
		return false
	case s.MinSize != nil && s.MinSize.CmpInt64(d.Size) > 0:
		return false
	case s.MaxSize != nil && s.MaxSize.CmpInt64(d.Size) < 0:
		return false
	case s.Rotational != nil && *s.Rotational != d.Rotational:
		return false
	case len(s.Models) == 0:
		return true
	}

	return slices.ContainsFunc(s.Models, func(glob string) bool {
		// A model is not a path: * must also match a slash.
		ok, _ := path.Match(strings.ReplaceAll(glob, "/", "\x00"), strings.ReplaceAll(d.Model, "/", "\x00"))
		return ok && d.Model != ""
	})
}

// matchesPaths evaluates s.Paths, or its default, for one device.
func (s *Selector) matchesPaths(d diskprobe.Device, atPaths map[uint64]bool) bool {
	isPartition := d.Whole != d.Number
	if len(s.Paths) == 0 {
		return d.Physical && !isPartition
	}
	if isPartition && atPaths[d.Whole] {
		return false // The disk itself can be selected, and its claim may have created the partitions.
	}
	return atPaths[d.Number]
}

// deviceAt returns the number of the block device that path leads to, or zero.
func deviceAt(path string) uint64 {
	var stat unix.Stat_t
	if unix.Stat(path, &stat) != nil || stat.Mode&unix.S_IFMT != unix.S_IFBLK {
		return 0
	}
	return stat.Rdev
}
