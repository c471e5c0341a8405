//go:build full

package deploy

import (
	"os"
	"path/filepath"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestAlerts evaluates the rules of each chart against the series in testdata/alerts.
func TestAlerts(t *testing.T) {
	testenv.Need(t, "helm", "promtool")
	for chart, values := range map[string]string{
		"local-static-provisioner": "",
		metricsServer:              ",metrics.enabled=true,serviceMonitor.storageTokenSecret=token",
	} {
		t.Run(chart, func(t *testing.T) {
			manifest := render(t, template+chart+" --show-only=templates/prometheusrule.yaml"+
				" --set=fullnameOverride=own,serviceMonitor.enabled=true,prometheusRule.enabled=true"+values)
			checkAlerts(t, manifest, chart)
		})
	}
}

func TestKubeletAlerts(t *testing.T) {
	testenv.Need(t, "promtool")
	manifest, err := os.ReadFile("../../../examples/monitoring/kubelet-alerts.yaml")
	testkit.Must(t, err)
	checkAlerts(t, string(manifest), "kubelet")
}

// checkAlerts evaluates a PrometheusRule against the series in testdata/alerts/NAME.yaml.
func checkAlerts(t *testing.T, manifest, name string) {
	t.Helper()
	var rule struct {
		Spec map[string]any `json:"spec"`
	}
	testkit.Must(t, yaml.Unmarshal([]byte(manifest), &rule))
	rules, err := yaml.Marshal(rule.Spec)
	testkit.Must(t, err)

	dir := t.TempDir()
	testkit.WriteFile(t, filepath.Join(dir, "rules.yaml"), string(rules))
	testkit.WriteFile(t, filepath.Join(dir, "test.yaml"), testdata(t, "alerts/"+name+".yaml"))
	render(t, "promtool test rules "+filepath.Join(dir, "test.yaml"))
}
