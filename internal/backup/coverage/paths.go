package coverage

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
)

// The limits of the paths that one claim excludes. The index of a backup has each of them twice, and is shared by
// all namespaces.
const (
	maxExcludedPaths = 500
	maxExcludedBytes = 16 << 10
)

// ParseExcludePaths parses paths inside a volume, which commas or line breaks separate.
func ParseExcludePaths(text string) (paths []string, _ error) {
	if len(text) > maxExcludedBytes {
		return nil, errTooManyExclusions
	}
	for field := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || r == '\n' }) {
		field = strings.TrimSpace(field)
		if field == "" {
			continue
		}
		if !filepath.IsLocal(field) || filepath.Clean(field) == "." || strings.ContainsAny(field, "*?") {
			return nil, fmt.Errorf(`invalid path %.200q in the annotation %s: use paths relative to the top of the volume, without wildcards, such as "cache, media/thumbs"`,
				field, wellknown.BackupExcludePaths)
		}
		paths = append(paths, filepath.Clean(field))
	}
	if len(paths) > maxExcludedPaths {
		return nil, errTooManyExclusions
	}
	return paths, nil
}

var errTooManyExclusions = fmt.Errorf("the annotation %s may have %d paths and %d bytes: exclude whole directories",
	wellknown.BackupExcludePaths, maxExcludedPaths, maxExcludedBytes)

// isSystemPath reports whether pods mount a path to reach the host or the node in root, and not to store data.
func isSystemPath(path, root string) bool {
	parents := []string{"/", "/etc", "/tmp", "/var", "/var/lib", "/var/lib/docker", "/var/tmp", root}
	trees := []string{
		"/bin", "/boot", "/etc/cni", "/etc/kubernetes", "/etc/pki", "/etc/ssl", "/etc/systemd", "/lib", "/lib64", "/opt/cni", "/sbin",
		"/tmp/.X11-unix", "/usr", "/var/cache", "/var/lib/cni", "/var/lib/containerd", "/var/lib/kubelet", "/var/log",
		root + "/containerd", root + "/kubelet", root + "/logs", root + "/manifests",
		// Log collectors mount Docker's logs too, and store their positions in the logs, which backups omit.
		"/var/lib/docker/containers", "/var/lib/filebeat-data", "/var/lib/otelcol", "/var/lib/vector",
	}
	return !hostvolume.IsData(&corev1.HostPathVolumeSource{Path: path}) ||
		slices.Contains(parents, path) || slices.ContainsFunc(trees, func(tree string) bool { return within(path, tree) })
}
