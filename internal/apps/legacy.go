package apps

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/revision"
)

// rememberReleases lets the chart controller remove the Helm releases of a record. Before 0.10.0 that controller
// kept no list of its releases, so it would not know one whose file has been removed around the upgrade.
func (c *Controller) rememberReleases(record *revision.Record) {
	if c.cfg.Charts == nil {
		return
	}
	for _, rev := range slices.Concat(record.History, []*revision.Revision{record.Active}) {
		for release := range rev.Charts {
			c.cfg.Charts.Remember(release)
		}
	}
}
