package docs

import (
	"strings"
	"testing"
)

// TestMetrics checks that the reference lists every metric of the kubelet.
func TestMetrics(t *testing.T) {
	page := read(t, "docs/reference/metrics.md")
	for line := range strings.Lines(read(t, "internal/kubelet/testdata/metrics.txt")) {
		name, _, ok := strings.Cut(line, "{")
		if !ok {
			t.Errorf("no metric name in %q", line)
		}
		if !strings.Contains(page, "`"+name+"`") {
			t.Errorf("docs/reference/metrics.md does not list %s", name)
		}
	}
}
