package coverage

import (
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// excludedSuffix ends the reason of an omission that the operator has chosen, in the backups of all releases.
const excludedSuffix = " excludes it"

func excludedBy(name string, source Source) claimdata.Omission {
	if source.Listed != "" {
		return claimdata.Omission{Claim: name, Reason: "backups.paths" + excludedSuffix}
	}
	return claimdata.Omission{Claim: name, Reason: "its annotation " + source.Request + excludedSuffix}
}

// Omissions returns what the operator has excluded of a target, for the index of a backup.
func (t Target) Omissions() (omitted []claimdata.Omission) {
	if t.IsExcluded() {
		return []claimdata.Omission{excludedBy(t.Claim, t.Source)}
	}
	if filepath.IsAbs(t.Claim) {
		return nil // Each path that is excluded of a host directory is a target itself.
	}
	for _, relative := range t.annotated {
		omitted = append(omitted, claimdata.Omission{Claim: t.Claim, Path: relative, Reason: "the annotation " + wellknown.BackupExcludePaths + excludedSuffix})
	}
	return omitted
}

// IsExcludedDirectory reports whether an omission is a whole host directory that is excluded. The backup of a
// directory above it may still have its files: [Uncovered] decides that.
func IsExcludedDirectory(o claimdata.Omission) bool {
	return filepath.IsAbs(o.Claim) && o.Path == "" && strings.HasSuffix(o.Reason, excludedSuffix)
}

// Omission describes an ignored volume, for the index of a scheduled backup.
func (v IgnoredVolume) Omission() claimdata.Omission {
	return claimdata.Omission{Path: v.Path, Reason: v.cause()}
}

// Uncovered returns the paths inside a volume of a backup that a restore must leave unchanged.
func Uncovered(v *claimdata.Volume, omitted []claimdata.Omission) []string {
	if v.Uncovered != nil {
		return v.Uncovered
	}
	return uncoveredByOmissions(v, omitted)
}

// Protect adds the paths that are excluded now to those that a restore leaves unchanged. No backup has their
// present data, even if they were not yet excluded at the time of the restored backup. A directory with the default
// mode also leaves the volumes that are inside it now, unless the backup has them in its tree.
func (c Coverage) Protect(target claimdata.Target) claimdata.Target {
	for _, t := range c.Targets {
		if t.Claim != target.Volume.Claim {
			continue
		}
		protected := sets.New(target.Excluded...).Insert(t.Excluded...)
		for _, relative := range t.Uncovered {
			isInTree := slices.ContainsFunc(target.Volume.Inner, func(inner *claimdata.Volume) bool { return inner.Relative == relative })
			if !t.IsChosen() && !isInTree {
				protected.Insert(relative)
			}
		}
		target.Excluded = sets.List(protected)
	}
	return target
}
