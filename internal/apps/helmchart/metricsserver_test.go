package helmchart

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/helmerror"
	"github.com/holdfast-dev/holdfast/internal/localapi/advice"
)

func TestMetricsServerChartIsExplained(t *testing.T) {
	const output = `INSTALLATION FAILED: unable to continue with install: APIService "v1beta1.metrics.k8s.io" in namespace "" exists and cannot be imported into the current release: invalid ownership metadata`
	if got := newCommandError(output, helmerror.NewMasker()).Error(); got != advice.MetricsServer {
		t.Errorf("got %q, want %q", got, advice.MetricsServer)
	}
}
