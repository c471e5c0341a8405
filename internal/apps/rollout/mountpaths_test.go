package rollout

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheckMountPaths(t *testing.T) {
	data := t.TempDir()
	if err := os.WriteFile(filepath.Join(data, "table"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	on := func(source string) string { return web("app", mount, "volumes: [{name: v, "+source+"}]") }
	onClaim := web("app", mount, claim)
	onTemplate := strings.NewReplacer("Deployment", "StatefulSet", "selector:",
		"volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}], selector:",
	).Replace(web("app", mount, ""))

	for name, tc := range map[string]struct {
		before, path, fields, pod string
		restores, held            bool
	}{
		"a claim":            {before: onClaim, path: "/w", held: true},
		"a claim template":   {before: onTemplate, path: "/w", held: true},
		"a host directory":   {before: on("hostPath: {path: " + data + "}"), path: "/w", held: true},
		"a subPath":          {before: onClaim, path: "/v, subPath: db", held: true},
		"a repair":           {before: onClaim, path: "/v, subPath: db", pod: "crashing"},
		"nothing to lose":    {before: on("hostPath: {path: " + t.TempDir() + "}"), path: "/w"},
		"a temporary volume": {before: on("emptyDir: {}"), path: "/w"},
		"another spelling":   {before: onClaim, path: "/v/"},
		"a subdirectory":     {before: onClaim, path: "/v/data"},
		"new arguments":      {before: onClaim, path: "/w", fields: ", args: [--dir=/w]"},
		"another setting":    {before: onClaim, path: "/w", fields: ", env: [{name: TZ, value: Etc/UTC}]", held: true},
		"a rollback":         {before: onClaim, path: "/w", restores: true},
	} {
		t.Run(name, func(t *testing.T) {
			after := strings.Replace(tc.before, "mountPath: /v}]", "mountPath: "+tc.path+"}]"+tc.fields, 1)
			edit := Edit{Before: parse(t, tc.before), After: parse(t, after), Restores: tc.restores}
			s := snapshotOf(1, podIn(cmp.Or(tc.pod, "ready"), "old", epoch), epoch)
			var f Findings
			if err := new(Cluster).checkMountPaths(t.Context(), edit, s, &f); err != nil {
				t.Fatal(err)
			}
			if held := len(f.Problems) > 0; held != tc.held {
				t.Errorf("got %v, want held: %t", f.Problems, tc.held)
			}
		})
	}
}
