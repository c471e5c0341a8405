// Package coverage decides what a backup covers, and so what a restore replaces.
//
// A backup has all that the pods write, apart from what the operator has excluded. [Survey] turns the node's claims,
// hostPath volumes, annotations and settings into the volumes that a backup reads, and the gaps that make it
// incomplete (gaps.go). The backup records the result in its index and in the node's status. A restore and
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
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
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
	// HasBackup reports whether an earlier backup has data of a directory.
	HasBackup(dir string) bool
}

// A Node is the input of Survey.
type Node struct {
	Objects claimdata.Objects
	// Usage has the hostPath volumes of its pods, and HostPaths is its setting backups.hostPaths.
	Usage     HostUsage
	HostPaths []string
	RootDir   string
	Host      Host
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

	// user is set for a host directory about which the operator has made no choice. isNew is then set unless a
	// backup has its files already.
	user  *User
	isNew bool
}

// IsNew reports whether the target is a host directory about which the operator has made no choice, and of which no
// backup has any data.
func (t Target) IsNew() bool { return t.isNew }

// IsExcluded reports whether the operator has excluded the whole volume.
func (t Target) IsExcluded() bool { return t.Mode == wellknown.BackupExclude }

// Coverage is what a backup of a node covers.
type Coverage struct {
	// Targets has the claims, and then the host directories, both sorted.
	Targets []Target
	Gaps    []Gap
	// Omitted has the data of the API's other claims and volumes. It is Missing for a claim that the operator
	// has not excluded, and whose storage no backup can read.
	Omitted []claimdata.Omission
	// Needless has the paths of the hostPath volumes that have no data, such as /var/log or a socket.
	Needless []string

	host Host
}

// modes are the valid modes of a target, the strictest first.
var modes = []string{wellknown.BackupFrozen, wellknown.BackupConsistent, wellknown.BackupLive, wellknown.BackupExclude}

// Survey returns what a backup covers: the claims, the directories that an annotation or the configuration names, and
// all other directories in which pods store data.
func Survey(n Node) Coverage {
	c := Coverage{host: n.Host}
	volumes, others := n.Objects.List()
	c.Omitted = n.applyExclusions(others)
	claims, chosen := n.claims(volumes), n.chosenDirectories()
	directories := slices.Concat(chosen, n.otherDirectories(claims, chosen))
	slices.SortFunc(directories, func(a, b Target) int { return cmp.Compare(a.Path, b.Path) })

	targets := slices.Concat(claims, directories)
	for i, t := range targets {
		if !slices.Contains(modes, t.Mode) {
			targets[i].Err = fmt.Errorf("its annotation %s has the value %.100q: want one of %s", t.Annotation, t.Mode, strings.Join(modes, ", "))
		}
		if t.user != nil {
			// The choices for the volumes inside it stay in effect, and do not count for its size.
			targets[i].Excluded = pathsInside(t.Path, targets)
		}
		t.Omit(targets[i].Excluded)
	}
	c.Targets = targets
	c.Gaps, c.Needless = n.gaps(targets)
	return c
}

// pathsInside returns the paths of the targets below dir, relative to dir.
func pathsInside(dir string, targets []Target) (paths []string) {
	for _, t := range targets {
		if relative, ok := fspath.Rel(t.Path, dir); ok && relative != "." && t.Kind != claimdata.Directory {
			paths = append(paths, relative)
		}
	}
	return paths
}

// applyExclusions accepts the omissions of the claims that the operator has excluded.
func (n Node) applyExclusions(omitted []claimdata.Omission) []claimdata.Omission {
	for i, o := range omitted {
		if o.Missing && n.Objects.Claim(o.Claim).Annotations[wellknown.Backup] == wellknown.BackupExclude {
			omitted[i] = excludedBy(o.Claim, wellknown.Backup)
		}
	}
	return omitted
}

func (n Node) claims(volumes []*claimdata.Volume) (targets []Target) {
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

// chosenDirectories returns the directories that an annotation or the configuration includes or excludes.
func (n Node) chosenDirectories() (targets []Target) {
	requests := map[string][]hostvolume.Volume{}
	for _, dir := range n.HostPaths {
		mode := wellknown.BackupLive
		if n.hasFileVolume(dir) { // It may be a database, and is no target of its own.
			mode = wellknown.BackupConsistent
		}
		requests[dir] = []hostvolume.Volume{{Path: dir, Mode: mode}}
	}
	for _, v := range n.Usage.Volumes {
		if v.Mode != "" && !v.IsNFS() && (v.Mode == wellknown.BackupExclude || !n.isFile(v.Path)) {
			requests[v.Path] = append(requests[v.Path], v)
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(requests)) {
		targets = append(targets, merge(requests[dir]))
	}
	return targets
}

// otherDirectories returns the directories with data for which the operator has made no choice. Each is a target of its
// own even inside a chosen directory, because it may have a database, and the outer directory may be read without a freeze.
func (n Node) otherDirectories(claims, chosen []Target) (targets []Target) {
	seen := sets.New[string]()
	for _, t := range chosen {
		seen.Insert(t.Path)
	}
	for _, v := range n.Usage.Volumes {
		if seen.Has(v.Path) || v.IsNFS() || !n.needsBackup(v.Path) || n.accountsFor(claims, v.Path) {
			continue
		}
		seen.Insert(v.Path)
		// A directory that is gone still needs its last backup. One that never existed has no data yet.
		mode, exists := n.Host.FileType(v.Path)
		hasBackup := n.Host.HasBackup(v.Path)
		if mode.IsDir() || (!exists && hasBackup) {
			user := n.Usage.userOf(v)
			targets = append(targets, Target{
				Volume: claimdata.HostDirectory(v.Path), Annotation: user.annotation(), Mode: wellknown.BackupConsistent,
				user: &user, isNew: !hasBackup && !n.accountsFor(chosen, v.Path),
			})
		}
	}
	return targets
}

// needsBackup reports whether a path may have the data of a pod.
func (n Node) needsBackup(path string) bool {
	return pathclass.OnNode(path, n.RootDir).NeedsBackup() && !n.Host.IsOwn(path)
}

// hasFileVolume reports whether a pod has a single file in a directory as a volume that needs a backup.
func (n Node) hasFileVolume(dir string) bool {
	return slices.ContainsFunc(n.Usage.Volumes, func(v hostvolume.Volume) bool {
		return v.Mode != wellknown.BackupExclude && !v.IsNFS() && fspath.Within(v.Path, dir) && n.isFile(v.Path)
	})
}

func (n Node) isFile(path string) bool {
	mode, exists := n.Host.FileType(path)
	return exists && mode.IsRegular()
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
