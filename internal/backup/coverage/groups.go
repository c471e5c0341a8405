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
			if !slices.ContainsFunc(group, func(v *claimdata.Volume) bool { return isNamed(v, names) }) {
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

// isNamed reports whether names has a volume, or a directory of its tree.
func isNamed(v *claimdata.Volume, names []string) bool {
	return slices.Contains(names, v.Claim) || slices.ContainsFunc(v.Inner, func(inner *claimdata.Volume) bool { return isNamed(inner, names) })
}
