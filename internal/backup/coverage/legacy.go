package coverage

import (
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// This file derives what the backups of earlier releases did not record.

// uncoveredByOmissions is [Uncovered] for a backup of a release before 0.6.0, whose index has only the omissions.
func uncoveredByOmissions(v *claimdata.Volume, omitted []claimdata.Omission) (paths []string) {
	for _, o := range omitted {
		isExcluded := strings.HasSuffix(o.Reason, excludedSuffix)
		var path string
		switch {
		case o.Claim == v.Claim && o.IsMount:
			path = o.Path
		case o.Claim == v.Claim && isExcluded:
			path = filepath.Join(v.Path, o.Path)
		case isExcluded && o.Path == "":
			path = o.Claim // It may be a host directory inside the volume.
		}
		if relative, ok := fspath.Rel(path, v.Path); ok && relative != "." {
			paths = append(paths, relative)
		}
	}
	return paths
}

// unannotatedPrefix begins the reason for which a release before 0.12.0 omitted a hostPath volume.
const unannotatedPrefix = "it is a hostPath volume, and its pod has no annotation "

// IsNeedless reports whether an omission names a path that needs no backup, as the releases before 0.11.0 did. root
// is the root directory of the node that made the backup.
func IsNeedless(o claimdata.Omission, root string) bool {
	return strings.HasPrefix(o.Reason, unannotatedPrefix) && !pathclass.OnNode(o.Path, root).NeedsBackup()
}
