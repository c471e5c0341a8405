package nodeaccess

import (
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
)

// This file reads the host paths that earlier releases have recorded.

// addUnchecked adds a record that a release before 0.10.0 has written. Those releases recorded every template, so
// on a node with a restricted namespace, a user without access to the host may have chosen any of the paths.
func addUnchecked(usage *coverage.HostUsage, record hostPathsRecord) {
	if !usage.IsRestricted {
		usage.Volumes = append(usage.Volumes, record.Volumes...)
		return
	}
	for _, v := range record.Volumes {
		usage.Ignored = append(usage.Ignored, coverage.IgnoredVolume{Volume: v})
	}
}
