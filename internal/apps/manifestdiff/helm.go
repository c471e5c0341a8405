package manifestdiff

import (
	"crypto/sha256"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// helmEffect describes the change of a HelmChart or HelmChartConfig. One of before and after is
// zero if the document is added or removed.
func helmEffect(action Action, before, after manifest.Document) string {
	const removed = "release %s is uninstalled; its claims are retained, and with them its Secrets"
	switch {
	case before.Key.Kind == "HelmChartConfig" || after.Key.Kind == "HelmChartConfig":
		return "the release of its HelmChart is upgraded"
	case action == Add:
		return fmt.Sprintf("release %s is installed; an existing one is upgraded, or replaced if a limited user has written it", helmchart.Release(after))
	case action == Remove && applier.Exempt(before.Meta()):
		return fmt.Sprintf("release %s is retained, because it has the annotation %s", helmchart.Release(before), applier.PruneAnnotation)
	case action == Remove:
		return fmt.Sprintf(removed, helmchart.Release(before))
	case helmchart.Release(before) != helmchart.Release(after):
		return fmt.Sprintf(removed+"; release %s starts with new, empty claims", helmchart.Release(before), helmchart.Release(after))
	case helmchart.NeedsUpgrade(before, after):
		return fmt.Sprintf("release %s is upgraded, and rolled back if that fails and no data is at risk", helmchart.Release(after))
	default:
		return ""
	}
}

// abbreviateChart replaces the archive in a HelmChart by its digest.
func abbreviateChart(doc map[string]any) {
	if content, ok := mapping(doc["spec"])["chartContent"].(string); ok {
		sum := sha256.Sum256([]byte(content))
		mapping(doc["spec"])["chartContent"] = fmt.Sprintf("(archive %x)", sum[:4])
	}
}
