package backup

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// A target is a claim or a host directory, with the operator's choices for its scheduled backups.
type target struct {
	*claimdata.Volume
	// mode is the value of the annotation, which may be invalid.
	annotation, mode string
	// excludePaths is the value of [wellknown.BackupExcludePaths].
	excludePaths string
}

// modes are the valid modes of a target, the strictest first.
var modes = []string{wellknown.BackupFrozen, wellknown.BackupConsistent, wellknown.BackupLive, wellknown.BackupExclude}

// targetsOf returns the claims, the hostPath volumes for which a pod has an annotation, and the directories
// that the configuration lists. If those disagree about a directory, the strictest mode applies.
func targetsOf(objects claimdata.Objects, hostPaths []hostvolume.Volume, configured []string) (targets []target) {
	volumes, _ := objects.List()
	for _, v := range volumes {
		annotations := objects.Claim(v.Claim).Annotations
		targets = append(targets, target{
			Volume:       v,
			annotation:   wellknown.Backup,
			mode:         cmp.Or(annotations[wellknown.Backup], wellknown.BackupConsistent),
			excludePaths: annotations[wellknown.BackupExcludePaths],
		})
	}

	dirs := map[string]target{}
	for _, dir := range configured {
		dirs[dir] = target{Volume: claimdata.HostDirectory(dir), mode: wellknown.BackupLive}
	}
	for _, p := range hostPaths {
		// An invalid mode comes before all others, so that it is reported.
		other, ok := dirs[p.Path]
		if p.Mode != "" && (!ok || slices.Index(modes, p.Mode) < slices.Index(modes, other.mode)) {
			dirs[p.Path] = target{Volume: claimdata.HostDirectory(p.Path), annotation: wellknown.BackupVolumePrefix + p.Name, mode: p.Mode}
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		targets = append(targets, dirs[dir])
	}
	return targets
}

// parseExcludePaths parses paths inside a volume, which commas or line breaks separate.
func parseExcludePaths(text string) (paths []string, _ error) {
	for field := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || r == '\n' }) {
		field = strings.TrimSpace(field)
		if field == "" {
			continue
		}
		if !filepath.IsLocal(field) || filepath.Clean(field) == "." || strings.ContainsAny(field, "*?") {
			return nil, fmt.Errorf(`its annotation %s has %q: want paths relative to the top of the volume, without wildcards, such as "cache, media/thumbs"`,
				wellknown.BackupExcludePaths, field)
		}
		paths = append(paths, filepath.Clean(field))
	}
	return paths, nil
}

// isSystemPath reports whether pods mount a path to reach the host or the node in root, and not to store data.
func isSystemPath(path, root string) bool {
	parents := []string{"/", "/etc", "/tmp", "/var", "/var/lib", "/var/tmp", root}
	trees := []string{
		"/bin", "/boot", "/etc/cni", "/etc/kubernetes", "/etc/pki", "/etc/ssl", "/etc/systemd", "/lib", "/lib64", "/opt/cni", "/sbin",
		"/tmp/.X11-unix", "/usr", "/var/cache", "/var/lib/cni", "/var/lib/containerd", "/var/lib/kubelet", "/var/log",
		root + "/kubelet", root + "/logs", root + "/manifests",
	}
	return slices.Contains(parents, path) || slices.ContainsFunc(trees, func(tree string) bool { return isWithin(path, tree) })
}

// groupVolumes returns the volumes in groups, so that each list of related names is within one group.
func groupVolumes(volumes []*claimdata.Volume, related [][]string) (groups [][]*claimdata.Volume) {
	for _, v := range volumes {
		groups = append(groups, []*claimdata.Volume{v})
	}
	for _, names := range related {
		var joined []*claimdata.Volume
		groups = slices.DeleteFunc(groups, func(group []*claimdata.Volume) bool {
			if !slices.ContainsFunc(group, func(v *claimdata.Volume) bool { return slices.Contains(names, v.Claim) }) {
				return false
			}
			joined = append(joined, group...)
			return true
		})
		if len(joined) > 0 {
			groups = append(groups, joined)
		}
	}
	return groups
}
