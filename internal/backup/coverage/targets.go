package coverage

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// hostPathsSetting is the [Source.Request] of the directories that this setting names.
const hostPathsSetting = "backups.hostPaths"

func (n Node) claims(volumes []*claimdata.Volume) (targets []Target) {
	for _, v := range volumes {
		annotations := n.Objects.Claim(v.Claim).Annotations
		t := Target{Volume: v, Mode: wellknown.BackupConsistent, real: n.Places.Real(v.Path)}
		if mode := annotations[wellknown.Backup]; mode != "" {
			t.Mode, t.Source.Request = mode, wellknown.Backup
		}
		t.annotated, t.Err = ParseExcludePaths(annotations[wellknown.BackupExcludePaths])
		t.Excluded = t.annotated
		if len(t.Excluded) > 0 && v.Kind == claimdata.Block {
			t.Err = fmt.Errorf("a raw device has no paths: remove its annotation %s", wellknown.BackupExcludePaths)
		}
		targets = append(targets, t)
	}
	return targets
}

// hostTarget returns a directory or a file of the host, with the default mode.
func (n Node) hostTarget(path string) Target {
	v := claimdata.HostDirectory(path)
	if mode, exists := n.Host.FileType(path); exists && mode.IsRegular() {
		v = claimdata.HostFile(path)
	}
	return Target{Volume: v, Mode: wellknown.BackupConsistent, real: n.Places.Real(path)}
}

// requestedPaths returns the paths that an annotation or the setting backups.hostPaths includes or excludes.
func (n Node) requestedPaths() (targets []Target) {
	requests := map[string][]hostvolume.Volume{}
	for _, dir := range n.Settings.HostPaths {
		requests[dir] = []hostvolume.Volume{{Path: dir, Mode: wellknown.BackupLive}}
	}
	for _, v := range n.Usage.Volumes {
		if v.Mode != "" && !v.IsNFS() {
			requests[v.Path] = append(requests[v.Path], v)
		}
	}
	for _, path := range slices.Sorted(maps.Keys(requests)) {
		targets = append(targets, n.merge(requests[path]))
	}
	return targets
}

// merge combines the requests for one path, so that no pod's choice reduces the backup of another pod. The
// strictest mode applies, and a path is excluded only if every request for a backup excludes it.
func (n Node) merge(requests []hostvolume.Volume) Target {
	strictest := slices.MinFunc(requests, func(a, b hostvolume.Volume) int { return cmp.Compare(rank(a.Mode), rank(b.Mode)) })
	excluded := sets.New(strictest.ExcludedPaths()...)
	for _, r := range requests {
		if r.Mode != wellknown.BackupExclude {
			excluded = excluded.Intersection(sets.New(r.ExcludedPaths()...))
		}
	}

	t := n.hostTarget(strictest.Path)
	t.Mode, t.Excluded = strictest.Mode, sets.List(excluded)
	t.Source.Request = hostPathsSetting
	if strictest.Name != "" {
		t.Source.Request = wellknown.BackupVolumePrefix + strictest.Name
	}
	return t
}

// rank orders modes by precedence. An invalid mode fails the backup of its directory, so it yields to each mode that
// reads the directory. It precedes an exclusion, so that the failure is reported.
func rank(mode string) int {
	modes := nodeconfig.BackupModes()
	if mode == wellknown.BackupExclude {
		return len(modes) + 1
	}
	if i := slices.Index(modes, mode); i >= 0 {
		return i
	}
	return len(modes)
}

// writtenPaths returns the other paths in which pods store data. Each is a target of its own even inside a requested
// directory, because it may have a database, and the outer directory may be read without a freeze.
func (n Node) writtenPaths(claims, requested []Target) (targets []Target) {
	seen := sets.New[string]()
	for _, t := range requested {
		seen.Insert(t.Path)
	}
	for _, v := range n.Usage.Volumes {
		if seen.Has(v.Path) || v.IsNFS() || !n.needsBackup(v.Path) || n.accountsFor(claims, v.Path) {
			continue
		}
		seen.Insert(v.Path)
		// A path that is gone still needs its last backup. One that never existed has no data yet.
		mode, exists := n.Host.FileType(v.Path)
		hasBackup := n.Host.HasBackup(v.Path)
		if (exists && (mode.IsDir() || mode.IsRegular())) || (!exists && hasBackup) {
			t := n.hostTarget(v.Path)
			t.isNew = !hasBackup && !n.accountsFor(requested, v.Path)
			targets = append(targets, t)
		}
	}
	return targets
}

// listedPaths returns the paths in the setting backups.paths, and the disks below those that it includes, unless they
// are targets already. The node's own directories only pass their mode on to the volumes inside them.
func (n Node) listedPaths(known []Target) (targets []Target) {
	seen := sets.New[string]()
	for _, t := range known {
		seen.Insert(t.real)
	}
	add := func(path string) {
		if t := n.hostTarget(path); !seen.Has(t.real) && !n.Host.IsOwn(path) {
			seen.Insert(t.real)
			targets = append(targets, t)
		}
	}

	for _, path := range slices.Sorted(maps.Keys(n.Settings.Paths)) {
		add(path)
		for _, relative := range n.Places.disksIn(path) {
			if disk := filepath.Join(path, relative); !n.Settings.Paths.Excludes(disk) && !n.isOfNode(disk) {
				add(disk)
			}
		}
	}
	return targets
}

// isOfNode reports whether the node itself may have mounted a path: for a pod, or for the quota of a volume in a pool.
func (n Node) isOfNode(path string) bool {
	for dir := path; dir != "/"; dir = filepath.Dir(dir) {
		if n.Host.IsPool(dir) {
			return true
		}
	}
	return !n.needsBackup(path)
}

// needsBackup reports whether a path may have the data of a pod.
func (n Node) needsBackup(path string) bool {
	return pathclass.OnNode(path, n.RootDir).NeedsBackup() && !n.Host.IsOwn(path)
}

// listedPaths is the setting backups.paths, by real paths.
type listedPaths struct {
	modes nodeconfig.PathModes
	// names has the spelling that each path has in the setting.
	names map[string]string
}

func newListedPaths(setting nodeconfig.PathModes, places Places) listedPaths {
	l := listedPaths{modes: nodeconfig.PathModes{}, names: map[string]string{}}
	for _, path := range slices.Sorted(maps.Keys(setting)) {
		// If two spellings of one directory have different modes, the stricter mode applies.
		resolved := places.Real(path)
		if known, ok := l.modes[resolved]; !ok || rank(setting[path]) < rank(known) {
			l.modes[resolved], l.names[resolved] = setting[path], path
		}
	}
	return l
}

// apply gives the targets that the setting covers their modes, in place of what annotations say.
func (l listedPaths) apply(targets []Target) []Target {
	for i := range targets {
		t := &targets[i]
		if listed, mode := l.modes.Of(t.real); mode != "" {
			t.Mode, t.Source, t.isNew = mode, Source{Listed: l.names[listed]}, false
		}
		if !IsClaim(t.Claim) {
			t.Excluded = slices.DeleteFunc(t.Excluded, func(relative string) bool {
				_, mode := l.modes.Of(filepath.Join(t.real, relative))
				return mode != ""
			})
		}
	}
	return targets
}
