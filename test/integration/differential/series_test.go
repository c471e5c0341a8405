//go:build full

package differential

import (
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

// metricsOf returns a kubelet's /metrics.
func metricsOf(t *testing.T, n *joined.Node) string {
	t.Helper()
	body, err := n.Admin.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes", n.Name, "proxy", "metrics").DoRaw(t.Context())
	testkit.Must(t, err)
	return string(body)
}

// samples returns the lines of a series that concern the volume, without what is particular to its node.
func (v *csiVolume) samples(series string) []string {
	var lines []string
	names := strings.NewReplacer(v.Instance.Root, "ROOT", v.name, "DRIVER")
	for line := range strings.Lines(metricsOf(v.t, v.Node)) {
		if strings.HasPrefix(line, series+"{") && strings.Contains(line, v.name) {
			lines = append(lines, names.Replace(strings.TrimSpace(line)))
		}
	}
	if len(lines) == 0 {
		v.t.Errorf("%s serves no %s for the driver", v.Name, series)
	}
	return lines
}

func (v *csiVolume) recordGauges() {
	v.series = slices.Concat(v.series, v.samples("volume_manager_total_volumes"), v.samples("plugin_manager_total_plugins"))
}

// upstreamSteps are operations that Holdfast counts as part of another.
var upstreamSteps = re(`"(unmount_device|unmap_device|verify_controller_attached_volume)"`)

// recordOperations records which operations have succeeded and failed. How often depends on timing.
func (v *csiVolume) recordOperations() {
	for _, line := range slices.DeleteFunc(v.samples("storage_operation_duration_seconds_count"), upstreamSteps.MatchString) {
		labelled, _, _ := strings.Cut(line, " ")
		v.series = append(v.series, labelled)
	}
}

// checkMissingSeries checks that the manual names every metric that only the upstream kubelet serves.
// It is either listed as missing, or has no sample yet.
func checkMissingSeries(t *testing.T, ours, theirs *joined.Node) {
	page, err := os.ReadFile("../../../docs/reference/metrics.md")
	testkit.Must(t, err)
	patterns := re("`([a-z0-9_*]+)`").FindAllStringSubmatch(string(page), -1)
	served := metricsOf(t, ours)
	for _, family := range re(`# TYPE (\w+) `).FindAllStringSubmatch(metricsOf(t, theirs), -1) {
		documented := slices.ContainsFunc(patterns, func(pattern []string) bool {
			matches, _ := path.Match(pattern[1], family[1]) // the patterns are valid
			return matches
		})
		if !documented && !strings.Contains(served, family[0]) {
			t.Errorf("%s is neither served nor in the manual", family[1])
		}
	}
}
