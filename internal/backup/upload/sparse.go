package upload

import (
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// restic reads the holes of a sparse file, and reads a file once for each hard link. A claim that uses almost no space
// could therefore keep a run, and the retention that waits for it, busy for years. Its files may have the greater of
// these two apparent sizes.
const (
	maxApparentBytes = 4 << 40
	maxApparentRatio = 100 // times the space that they use
)

// checkApparentSize returns an error for a surveyed claim that exceeds the limit. Host directories have none.
func checkApparentSize(v *claimdata.Volume) error {
	space := sizeOf([]*claimdata.Volume{v})
	if !coverage.IsClaim(v.Claim) || v.Length <= maxApparentBytes || v.Length/maxApparentRatio <= space {
		return nil
	}
	return fmt.Errorf("its files use %s but have an apparent size of %s, and the limit is %s or %d times their space: "+
		"exclude or remove its largest sparse files or hard links", units.Size(space), units.Size(v.Length), units.Size(int64(maxApparentBytes)), maxApparentRatio)
}

// lengthOf returns the bytes that restic reads of surveyed volumes, at most.
func lengthOf(volumes []*claimdata.Volume) (bytes int64) {
	for _, v := range volumes {
		bytes = min(bytes+v.Length, 1<<62) // The sum must not overflow.
	}
	return bytes
}
