package backup

import (
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// coverageOf returns what a scheduled backup of the node covers.
func (a access) coverageOf(objects claimdata.Objects, hostVolumes []hostvolume.Volume) coverage.Coverage {
	return coverage.Survey(coverage.Node{
		Objects:     objects,
		HostVolumes: hostVolumes,
		HostPaths:   a.config.Backups.HostPaths,
		RootDir:     a.in.Root,
		Host:        claimdata.Host{},
	})
}

// presentCoverage returns the coverage whose exclusions apply to a restore. Exclusions apply only to scheduled
// backups, so it is empty for an archive, which has all of a volume.
func (f filling) presentCoverage(ctx context.Context, a access, objects claimdata.Objects) coverage.Coverage {
	if _, isScheduled := f.source.(*remoteSource); !isScheduled {
		return coverage.Coverage{}
	}
	hostVolumes, err := a.allHostPaths(ctx, nil)
	if err != nil {
		f.Progress.Step(fmt.Sprintf("Warning: cannot read the present exclusions of host directories; using those of the backup: %v", err))
	}
	return a.coverageOf(objects, hostVolumes)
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
