// Package coverage decides what a backup covers, and so what a restore replaces.
//
// [Survey] turns the node's claims, annotations and settings into the volumes that a backup reads, and the paths
// of the host that it omits. The backup records the result in its index and in the node's status. A restore and
// "holdfast status" use those records. A restore also leaves unchanged what has been excluded since.
//
// All functions are pure, except that they ask a [Host] about files and mounts.
package coverage

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// A Host describes the paths of the host.
type Host interface {
	// FileType returns the type bits of a file, and whether it exists.
	FileType(path string) (fs.FileMode, bool)
	// MountPoint returns the mount point above a path, and whether that filesystem survives a reboot.
	MountPoint(path string) (point string, isDisk bool)
}

// A Node is the input of Survey.
type Node struct {
	Objects claimdata.Objects
	// HostVolumes are the hostPath volumes of its pods, and HostPaths is its setting backups.hostPaths.
	HostVolumes []hostvolume.Volume
	HostPaths   []string
	RootDir     string
	Host        Host
}

// A Target is a claim or a host directory, with the operator's choices for its backups.
type Target struct {
	*claimdata.Volume
	// Mode is the value of Annotation, or the default.
	Annotation, Mode string
	// Excluded lists the paths inside the volume that the operator has excluded.
	Excluded []string
	// Err is set if an annotation is invalid.
	Err error
}

// IsExcluded reports whether the operator has excluded the whole volume.
func (t Target) IsExcluded() bool { return t.Mode == wellknown.BackupExclude }

// A GapKind says why a backup omits a path.
type GapKind string

// The kinds of gaps. Their values are in the status of scheduled backups.
const (
	// Unannotated is a hostPath volume that is neither included nor excluded.
	Unannotated GapKind = "unannotated"
	// File is a hostPath volume that is a single file.
	File GapKind = "file"
	// Disk is a filesystem that is mounted inside a target.
	Disk GapKind = "disk"
	// NoData is a hostPath volume through which a pod reaches the host's system. It needs no backup.
	NoData GapKind = "noData"
)

// A Gap is a path of the host that a backup omits, although the operator has not excluded it.
type Gap struct {
	Path string
	Kind GapKind
	// Annotation is the annotation that would exclude the path, or "".
	Annotation string
	// IsMissing is set for a hostPath volume that the backup must name as omitted. It is not set for a path such as
	// /var/log, unless the operator has requested its backup.
	IsMissing bool
}

// Coverage is what a scheduled backup of a node covers.
type Coverage struct {
	// Targets has the claims, and then the host directories, both sorted.
	Targets []Target
	Gaps    []Gap

	host Host
}

// modes are the valid modes of a target, the strictest first.
var modes = []string{wellknown.BackupFrozen, wellknown.BackupConsistent, wellknown.BackupLive, wellknown.BackupExclude}

// Survey returns what a scheduled backup covers: the claims, the hostPath volumes for which a pod has an
// annotation, and the directories that the configuration lists.
func Survey(n Node) Coverage {
	targets := slices.Concat(n.claims(), n.directories())
	for i, t := range targets {
		if !slices.Contains(modes, t.Mode) {
			targets[i].Err = fmt.Errorf("its annotation %s has the value %.100q: want one of %s", t.Annotation, t.Mode, strings.Join(modes, ", "))
		}
		t.Omit(t.Excluded)
	}
	return Coverage{Targets: targets, Gaps: n.Gaps(targets), host: n.Host}
}

func (n Node) claims() (targets []Target) {
	volumes, _ := n.Objects.List()
	for _, v := range volumes {
		annotations := n.Objects.Claim(v.Claim).Annotations
		t := Target{Volume: v, Annotation: wellknown.Backup, Mode: cmp.Or(annotations[wellknown.Backup], wellknown.BackupConsistent)}
		t.Excluded, t.Err = ParseExcludePaths(annotations[wellknown.BackupExcludePaths])
		if len(t.Excluded) > 0 && v.Kind == claimdata.Block {
			t.Err = fmt.Errorf("a raw device has no paths: remove its annotation %s", wellknown.BackupExcludePaths)
		}
		targets = append(targets, t)
	}
	return targets
}

func (n Node) directories() (targets []Target) {
	requests := map[string][]hostvolume.Volume{}
	for _, dir := range n.HostPaths {
		requests[dir] = []hostvolume.Volume{{Path: dir, Mode: wellknown.BackupLive}}
	}
	for _, v := range n.HostVolumes {
		if v.Mode == wellknown.BackupExclude || (v.Mode != "" && n.kindOf(v.Path) != File) {
			requests[v.Path] = append(requests[v.Path], v)
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(requests)) {
		targets = append(targets, merge(requests[dir]))
	}
	return targets
}

// merge combines the requests for one directory, so that no pod's choice reduces the backup of another pod. The
// strictest mode applies, and a path is excluded only if every request for a backup excludes it.
func merge(requests []hostvolume.Volume) Target {
	strictest := slices.MinFunc(requests, func(a, b hostvolume.Volume) int { return cmp.Compare(rank(a.Mode), rank(b.Mode)) })
	excluded := sets.New(strictest.ExcludedPaths()...)
	for _, r := range requests {
		if r.Mode != wellknown.BackupExclude {
			excluded = excluded.Intersection(sets.New(r.ExcludedPaths()...))
		}
	}
	return Target{
		Volume:     claimdata.HostDirectory(strictest.Path),
		Annotation: wellknown.BackupVolumePrefix + strictest.Name,
		Mode:       strictest.Mode,
		Excluded:   sets.List(excluded),
	}
}

// rank orders modes by precedence. An invalid mode fails the backup of its directory, so it yields to each mode that
// reads the directory. It precedes an exclusion, so that the failure is reported.
func rank(mode string) int {
	if mode == wellknown.BackupExclude {
		return len(modes) + 1
	}
	if i := slices.Index(modes, mode); i >= 0 {
		return i
	}
	return len(modes)
}

// Gaps returns the hostPath volumes that a backup of the targets neither reads nor excludes.
func (n Node) Gaps(targets []Target) (gaps []Gap) {
	for _, v := range n.HostVolumes {
		if hasGap(gaps, v.Path) || slices.ContainsFunc(targets, func(t Target) bool { return n.accountsFor(t, v) }) {
			continue
		}
		gap := Gap{Path: v.Path, Kind: NoData, Annotation: wellknown.BackupVolumePrefix + v.Name}
		if v.Mode != "" || pathclass.OnNode(v.Path, n.RootDir).NeedsBackup() {
			gap.Kind = n.kindOf(v.Path)
			gap.IsMissing = true
		}
		gaps = append(gaps, gap)
	}
	return gaps
}

// accountsFor reports whether a target decides about a volume. A backup of the target stops at other mounts. An
// excluded directory says nothing about the volumes inside it, which may be those of other applications.
func (n Node) accountsFor(t Target, v hostvolume.Volume) bool {
	if v.Path == filepath.Clean(t.Path) {
		return true
	}
	if !within(v.Path, t.Path) || t.IsExcluded() || t.excludes(v.Path) {
		return false
	}
	inner, _ := n.Host.MountPoint(v.Path)
	outer, _ := n.Host.MountPoint(t.Path)
	return inner == outer
}

func (t Target) excludes(path string) bool {
	return slices.ContainsFunc(t.Excluded, func(relative string) bool { return within(path, filepath.Join(t.Path, relative)) })
}

// kindOf returns the kind of the gap that a hostPath volume would be.
func (n Node) kindOf(path string) GapKind {
	switch mode, exists := n.Host.FileType(path); {
	case exists && mode.IsDir():
		return Unannotated
	case exists && mode.IsRegular():
		return File
	default:
		return NoData
	}
}

// DiskGaps returns the further gaps among the mounts that a backup has found inside its targets.
func (c Coverage) DiskGaps(omitted []claimdata.Omission) (gaps []Gap) {
	for _, o := range omitted {
		isDecided := func(t Target) bool { return filepath.Clean(t.Path) == o.Path || t.excludes(o.Path) }
		if !o.IsMount || hasGap(c.Gaps, o.Path) || hasGap(gaps, o.Path) || slices.ContainsFunc(c.Targets, isDecided) {
			continue
		}
		if _, isDisk := c.host.MountPoint(o.Path); isDisk {
			gaps = append(gaps, Gap{Path: o.Path, Kind: Disk})
		}
	}
	return gaps
}

func hasGap(gaps []Gap, path string) bool {
	return slices.ContainsFunc(gaps, func(g Gap) bool { return g.Path == path })
}

func within(path, dir string) bool {
	return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/")
}
