package coverage

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// Groups returns the volumes in groups, so that each list of related names is within one group.
func Groups(volumes []*claimdata.Volume, related [][]string) (groups [][]*claimdata.Volume) {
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
