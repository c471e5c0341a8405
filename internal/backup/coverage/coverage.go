// Package coverage decides what a backup covers, and so what a restore replaces.
//
// A backup has all that the pods write, apart from what the operator has excluded. [Survey] turns the node's claims,
// hostPath volumes, annotations and settings into the volumes that a backup reads (targets.go), and the gaps that make
// it incomplete (gaps.go). Every kind of backup begins with that survey. The backup records the result in its index
// and in the node's status. A restore and "holdfast status" use those records. A restore also leaves unchanged what
// has been excluded since.
//
// Each file belongs to the innermost target above it, and is stored once. trees.go joins nested targets that must be
// stored together.
//
// All functions are pure, except that they ask a [Host] and [Places] about files and mounts.
package coverage

import (
	"cmp"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// A Host describes the paths of the host.
type Host interface {
	// FileType returns the type bits of a file, and whether it exists.
	FileType(path string) (fs.FileMode, bool)
	// MountPoint returns the mount point above a path, and whether that filesystem survives a reboot.
	MountPoint(path string) (point string, isDisk bool)
	// IsOwn reports whether the node itself manages a directory, so that it is not the data of a pod that mounts it.
	IsOwn(dir string) bool
	// IsPool reports whether a directory is a pool of directory volumes.
	IsPool(dir string) bool
	// HasBackup reports whether an earlier backup has data of a directory.
	HasBackup(dir string) bool
}

// A Node is the input of Survey.
type Node struct {
	Objects claimdata.Objects
	// Usage has the hostPath volumes of its pods.
	Usage    HostUsage
	Settings nodeconfig.Backups
	RootDir  string
	Host     Host
	Places   Places
}

// A Source says where the mode of a target comes from. It is zero for the default mode.
type Source struct {
	// Listed is the path in the setting backups.paths that covers the target.
	Listed string `json:"listed,omitempty"`
	// Request is the annotation, or the setting backups.hostPaths, if no listed path overrides it.
	Request string `json:"request,omitempty"`
}

func (s Source) String() string {
	if s.Listed != "" {
		return "backups.paths: " + s.Listed
	}
	return s.Request
}

// A Target is a claim, or a directory or a file of the host, with the operator's choices for its backups.
type Target struct {
	*claimdata.Volume
	Mode   string
	Source Source
	// Excluded lists the paths inside the volume that the operator has excluded.
	Excluded []string
	// Err is set if an annotation is invalid.
	Err error

	// annotated are the paths in Excluded that the annotation of a claim lists.
	annotated []string
	// real is the volume's path without symlinks.
	real string
	// isNew is set for a path of the host with the default mode, unless a backup has its files already.
	isNew bool
}

// IsNew reports whether the target is a path of the host about which the operator has made no choice, and of which no
// backup has any data.
func (t Target) IsNew() bool { return t.isNew }

// IsChosen reports whether the operator has given the target a mode.
func (t Target) IsChosen() bool { return t.Source != Source{} }

// IsExcluded reports whether the operator has excluded the whole volume.
func (t Target) IsExcluded() bool { return t.Mode == wellknown.BackupExclude }

// Coverage is what a backup of a node covers.
type Coverage struct {
	// Targets has the claims, and then the paths of the host, both sorted.
	Targets []Target
	Gaps    []Gap
	// Omitted has the data of the API's other claims and volumes. It is Missing for a claim that the operator
	// has not excluded, and whose storage no backup can read.
	Omitted []claimdata.Omission
	// Needless has the paths of the hostPath volumes that have no data, such as /var/log or a socket.
	Needless []string
	Places   Places

	host   Host
	listed listedPaths
}

// Survey returns what a backup covers: the claims, the paths that an annotation or the configuration names, and all
// other paths in which pods store data.
func Survey(n Node) Coverage {
	c := Coverage{Places: n.Places, host: n.Host, listed: newListedPaths(n.Settings.Paths, n.Places)}
	volumes, others := n.Objects.List()
	c.Omitted = n.applyExclusions(others)

	claims := c.listed.apply(n.claims(volumes))
	paths := n.requestedPaths()
	paths = append(paths, n.writtenPaths(claims, paths)...)
	paths = append(paths, n.listedPaths(slices.Concat(claims, paths))...)
	paths = c.listed.apply(paths)
	slices.SortFunc(paths, func(a, b Target) int { return cmp.Compare(a.Path, b.Path) })

	c.Targets = slices.Concat(claims, paths)
	places := make([][]string, len(c.Targets))
	for i, t := range c.Targets {
		places[i] = n.Places.All(t.Path)
	}
	modes := nodeconfig.BackupModes()
	for i := range c.Targets {
		t := &c.Targets[i]
		if !slices.Contains(modes, t.Mode) {
			t.Err = fmt.Errorf("its annotation %s has the value %.100q: want one of %s", t.Source.Request, t.Mode, strings.Join(modes, ", "))
		}
		t.Omit(t.separate(c.Targets, places))
	}
	c.Gaps, c.Needless = n.gaps(c.Targets)
	return c
}

// Excludes reports whether the setting backups.paths excludes a path.
func (c Coverage) Excludes(path string) bool { return c.listed.modes.Excludes(c.Places.Real(path)) }

// separate returns the paths inside a target that its backup omits: those that are excluded, which it adds to
// t.Excluded, and those of the targets that have backups of their own. places has all real paths of each target.
func (t *Target) separate(all []Target, places [][]string) []string {
	excluded, omitted := sets.New(t.Excluded...), sets.New(t.Excluded...)
	for i, inner := range all {
		// A claim is one volume, unless the configuration divides it. Pools are omitted anyway.
		if inner.Kind == claimdata.Directory || (IsClaim(t.Claim) && (IsClaim(inner.Claim) || inner.Source.Listed == "")) {
			continue
		}
		for _, place := range places[i] {
			relative, isInside := fspath.Rel(place, t.real)
			switch {
			case !isInside || relative == ".":
			case !inner.IsExcluded():
				omitted.Insert(relative)
			case inner.Source.Listed != "" || !t.IsChosen():
				// A pod's exclusion speaks only for that pod, so it takes nothing from another pod's request.
				omitted.Insert(relative)
				excluded.Insert(relative)
			}
		}
	}
	t.Excluded = sets.List(excluded)
	return sets.List(omitted)
}

// applyExclusions accepts the omissions of the claims that the operator has excluded.
func (n Node) applyExclusions(omitted []claimdata.Omission) []claimdata.Omission {
	for i, o := range omitted {
		if o.Missing && n.Objects.Claim(o.Claim).Annotations[wellknown.Backup] == wellknown.BackupExclude {
			omitted[i] = excludedBy(o.Claim, Source{Request: wellknown.Backup})
		}
	}
	return omitted
}

// accountsFor reports whether one of the targets decides about a path. A backup of a target stops at other mounts. An
// excluded directory says nothing about the volumes inside it, which may be those of other applications.
func (n Node) accountsFor(targets []Target, path string) bool {
	return slices.ContainsFunc(targets, func(t Target) bool {
		if path == filepath.Clean(t.Path) {
			return true
		}
		if !fspath.Within(path, t.Path) || t.IsExcluded() || t.excludes(path) {
			return false
		}
		inner, _ := n.Host.MountPoint(path)
		outer, _ := n.Host.MountPoint(t.Path)
		return inner == outer
	})
}

func (t Target) excludes(path string) bool {
	return slices.ContainsFunc(t.Excluded, func(relative string) bool { return fspath.Within(path, filepath.Join(t.Path, relative)) })
}
