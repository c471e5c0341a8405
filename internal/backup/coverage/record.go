package coverage

import (
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// excludedSuffix ends the reason of an omission that the operator has chosen, in the backups of all releases.
const excludedSuffix = " excludes it"

// unannotatedPrefix begins the reason of a hostPath volume that is neither included nor excluded.
const unannotatedPrefix = "it is a hostPath volume, and its pod has no annotation "

// Omissions returns what the operator has excluded of a target, for the index of a backup.
func (t Target) Omissions() (omitted []claimdata.Omission) {
	if t.IsExcluded() {
		return []claimdata.Omission{{Claim: t.Claim, Reason: "its annotation " + t.Annotation + excludedSuffix}}
	}
	if filepath.IsAbs(t.Claim) {
		return nil // Each path that is excluded of a host directory is a target itself.
	}
	for _, relative := range t.Excluded {
		omitted = append(omitted, claimdata.Omission{Claim: t.Claim, Path: relative, Reason: "the annotation " + wellknown.BackupExcludePaths + excludedSuffix})
	}
	return omitted
}

// IsExcludedDirectory reports whether an omission is a whole host directory that a pod excludes. The backup of a
// directory above it may still have its files: [Uncovered] decides that.
func IsExcludedDirectory(o claimdata.Omission) bool {
	return filepath.IsAbs(o.Claim) && o.Path == "" && strings.HasSuffix(o.Reason, excludedSuffix)
}

// Omission describes the gap of a hostPath volume, for the index of a scheduled backup or a backup file.
func (g Gap) Omission(isScheduled bool) claimdata.Omission {
	if g.Kind == File {
		return claimdata.Omission{Path: g.Path, Reason: "it is a hostPath volume of one file; scheduled backups include only directories"}
	}
	if isScheduled {
		return claimdata.Omission{Path: g.Path, Reason: unannotatedPrefix + g.Annotation}
	}
	return claimdata.Omission{Path: g.Path, Reason: "it is a pod's own hostPath volume; only scheduled backups include those, if the pod has the annotation " + g.Annotation}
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
// present data, even if they were not yet excluded at the time of the restored backup.
func (c Coverage) Protect(target claimdata.Target) claimdata.Target {
	for _, t := range c.Targets {
		if t.Claim == target.Volume.Claim {
			target.Excluded = sets.List(sets.New(target.Excluded...).Insert(t.Excluded...))
		}
	}
	return target
}

// OfApplication returns the claims and host directories that the restore of an application replaces, if the
// backup has them. all are the node's applications. A directory is not the application's own if the application
// excludes it, or if only other applications request its backup.
func OfApplication(app control.Application, all []control.Application) []string {
	dirs := sets.New[string]()
	for _, v := range app.HostVolumes {
		requests := func(a control.Application) bool {
			return slices.ContainsFunc(a.HostVolumes, func(other hostvolume.Volume) bool {
				return other.Path == v.Path && other.Mode != "" && other.Mode != wellknown.BackupExclude
			})
		}
		if requests(app) || (v.Mode == "" && !slices.ContainsFunc(all, requests)) {
			dirs.Insert(v.Path)
		}
	}
	return slices.Concat(app.Claims, sets.List(dirs))
}
