package manifestdiff

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/kube/chartfiles"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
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

// abbreviateChart replaces the archive in a HelmChart by its digest, or that of a directory by the digest of each file.
func abbreviateChart(doc map[string]any) {
	spec := mapping(doc["spec"])
	content, ok := spec["chartContent"].(string)
	if !ok {
		return
	}
	spec["chartContent"] = fmt.Sprintf("(archive %.4x)", sha256.Sum256([]byte(content)))

	archive, err := base64.StdEncoding.DecodeString(content)
	if chart, _ := spec["chart"].(string); err != nil || !manifestdir.IsChartPath(chart) {
		return
	}
	files := map[string]any{}
	err = chartfiles.Read(archive, func(name string, content io.Reader) {
		_, name, _ = strings.Cut(name, "/")
		data, _ := io.ReadAll(content) // Read returns the error
		files[name] = fmt.Sprintf("(file %.4x)", sha256.Sum256(data))
	})
	if err == nil {
		spec["chartContent"] = files
	}
}
