package pitfalls

import (
	"fmt"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestTwoWriters(t *testing.T) {
	const rolling = "strategy: {type: RollingUpdate}"
	parser := apikinds.NewParser()
	for name, tc := range map[string]struct {
		meta, spec string
		want       bool
	}{
		"rolling update": {"", rolling, true},
		"no strategy":    {"", "", false},
		"no surge":       {"", "strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}", false},
		"two replicas":   {"", "replicas: 2, " + rolling, false},
		"meant":          {"annotations: {holdfast.dev/silence: RolloutSharesData}", rolling, false},
	} {
		t.Run(name, func(t *testing.T) {
			parsed := parser.Parse("a.yaml", fmt.Appendf(nil, `---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: db, %s}, spec: {selector: {matchLabels: {app: db}},
 template: {metadata: {labels: {app: db}}, spec: {volumes: [{name: v, hostPath: {path: /srv/db}}],
 containers: [{name: c, image: db, volumeMounts: [{name: v, mountPath: /v}]}]}}, %s}}`, tc.meta, tc.spec))
			if len(parsed.Problems) > 0 {
				t.Fatal(parsed.Problems)
			}
			if got := Find(parsed.Documents); health.Has(got, health.RolloutSharesData) != tc.want {
				t.Errorf("got %v, want a warning: %t", got, tc.want)
			}
		})
	}
}
