package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
)

// testMetricsAPI queries the built-in metrics server about the pod of TestStats.
func testMetricsAPI(_ *testing.T, n *node, _ *v1.Pod) {
	n.kubectl("create", "rolebinding", "viewer", "--clusterrole", "view", "--user", "viewer")
	for _, tc := range []struct{ line, want string }{
		{"kubectl top pod figures --containers", `(?s)cpu +[1-9]\d*m .*memory +\d+m +[6-9]\dMi`},
		{"kubectl top pods --as viewer", `figures +\d+m`},
		{"kubectl get podmetrics --as stranger", `Forbidden`},
		{"kubectl top nodes --show-swap", n.name + ` +\d+m +\d+% +[1-9]\d*Mi`},
		{"kubectl get pods.v1beta1.metrics.k8s.io figures -o yaml", `kind: PodMetrics`},
		{"kubectl explain nodemetrics.window", `averaged`},
		{"kubectl explain volumemetrics --output plaintext-openapiv2", `usedBytes`},
		{"holdfast metrics status", n.name + ` +OK`},
		{"kubectl get volumemetrics", `figures +6\d\dKi`},
		{"holdfast top volumes -A --claims", `default +figures +pvc/\S+ +6\d\d`},
		{"kubectl get podusages --as viewer", `figures +\d+m +\d+`},
		{"kubectl get workloadusages --watch --request-timeout 2s", `(?s)pod.figures +1/1 .*pod.figures +1/1 `},
		{"holdfast top pods -A --by namespace", `default +[12]/2 +[1-9]\d*m`},
		{"holdfast top pods figures --containers --window 5m", `(?s)MEM-TREND.* memory .*[6-9]\dMi +[6-9]\dMi +·*[▁-█]`},
		{"holdfast top nodes --window 1h -o wide", `RSS .*CPU-PEAK`},
	} {
		n.eventually(tc.line, func() error {
			var out string
			var err error
			if words := strings.Fields(tc.line); words[0] == "kubectl" {
				out, err = n.tryKubectl("", words[1:]...)
			} else {
				out, err = n.try(words[1:]...)
			}
			if got := fmt.Sprintln(out, err); !regexp.MustCompile(tc.want).MatchString(got) {
				return fmt.Errorf("want %s, got:\n%s", tc.want, got)
			}
			return nil
		})
	}
}
