package upgrade

import (
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// CheckCharts returns an error if a node has applied its HelmCharts to the API, as those did that had such files
// before Holdfast installed charts itself. This version must not run that node: it would prune the objects, and the
// owner's helm-controller would then uninstall their releases, with their claims.
func CheckCharts(in *instance.Instance) error {
	if !applier.AcceptsGroup(in.AppliedState(), helmchart.Group) {
		return nil
	}
	return fmt.Errorf("the node in %s passes its HelmChart files to your own helm-controller, which this version no longer supports. "+
		"With the previous version, take a backup with --volumes, and move the HelmChart and HelmChartConfig files out of the manifest directory; "+
		"that uninstalls their releases, and can delete their claims. "+
		"Once their objects are gone, remove your helm-controller, upgrade, and move the files back", in.Root)
}
