package preflight

import (
	"strings"
	"testing"
)

func TestHeldByUpgrade(t *testing.T) {
	before := web("db:1", mount+", ports: [{containerPort: 1, hostPort: 80}]", "volumes: [{name: v, nfs: {server: nas, path: /db}}]")
	const held = "web: pending when Holdfast was upgraded"
	for name, tc := range map[string]struct{ old, new, want string }{
		"an image":    {"db:1", "db:2", ""},
		"a mountPath": {"mountPath: /v", "mountPath: /w", held},
		"a directory": {"/db", "/copy", held},
		"replicas":    {"spec: {selector", "spec: {replicas: 2, selector", held},
		"a port":      {"hostPort: 80", "hostPort: 81", held},
	} {
		t.Run(name, func(t *testing.T) {
			r := edit(t, before, strings.Replace(before, tc.old, tc.new, 1))
			r.Inherited = true
			servingNode().wantHold(t, r, tc.want)
		})
	}
}
