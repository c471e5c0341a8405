package restore

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// noteSplitTrees adds a note for each tree of a backup of which a plan writes only some directories. A file that has a
// name in both parts then needs its space twice.
func noteSplitTrees(index archive.Index, plan *claimdata.Plan) {
	written := append(filledClaims(plan), plan.Claims(claimdata.Share)...)
	for _, outer := range index.HostDirectories() {
		members := []string{outer.Claim}
		for _, inner := range outer.Inner {
			members = append(members, inner.Claim)
		}
		left := slices.DeleteFunc(slices.Clone(members), func(name string) bool { return slices.Contains(written, name) })
		first := slices.IndexFunc(plan.Changes, func(c *claimdata.Change) bool {
			return slices.Contains(members, c.Volume.Claim) && slices.Contains(written, c.Volume.Claim)
		})
		if first >= 0 && len(left) > 0 {
			c := plan.Changes[first]
			c.Notes = append(c.Notes, fmt.Sprintf("its hard links to files in %s return as copies; they stay links only if one command restores each of %s",
				brief.List(left, ", "), strings.Join(members, ", ")))
		}
	}
}
