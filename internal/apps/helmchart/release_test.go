package helmchart

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestHooks(t *testing.T) {
	for name, tc := range map[string]struct {
		kind, event, phase string
		started, applied   bool
	}{
		"a migration has run":      {"Job", "pre-upgrade", "Succeeded", true, true},
		"a migration has failed":   {"Job", "pre-upgrade", "Failed", true, false},
		"a migration was stopped":  {"Pod", "pre-upgrade", "Running", true, false},
		"a later hook has not":     {"Job", "post-upgrade", "", false, true},
		"a hook that runs nothing": {"Secret", "pre-upgrade", "Succeeded", false, true},
	} {
		t.Run(name, func(t *testing.T) {
			var c content
			text := fmt.Sprintf(`{"hooks": [{"name": "h", "kind": %q, "events": [%q], "last_run": {"phase": %q}}]}`, tc.kind, tc.event, tc.phase)
			if err := json.Unmarshal([]byte(text), &c); err != nil {
				t.Fatal(err)
			}
			if started := c.startedHook() != ""; started != tc.started || c.wasApplied() != tc.applied {
				t.Errorf("got started %v and applied %v, want %v and %v", started, c.wasApplied(), tc.started, tc.applied)
			}
		})
	}
}

func TestDocumentsOfARevision(t *testing.T) {
	c := content{Manifest: `---
# Source: only/a/comment.yaml
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}
---
{apiVersion: v1, kind: List, items: [{apiVersion: v1, kind: Secret, metadata: {name: b, namespace: other}}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: c}}
`}
	docs := c.documents(apikinds.NewParser(), &chart{doc: manifest.Document{File: "shop.yaml", Line: 3}, spec: chartSpec{TargetNamespace: "shop"}}, nil)
	var got []string
	for _, d := range docs {
		got = append(got, fmt.Sprintf("%s:%d %s", d.File, d.Line, d.Key))
	}
	want := []string{"shop.yaml:3 ConfigMap shop/a", "shop.yaml:3 Secret other/b", "shop.yaml:3 ClusterRole c"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestCheckTypes(t *testing.T) {
	const pod = "{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: c, image: i, env: [{name: UID, value: %s}]}]}}"
	for text, want := range map[string]string{
		fmt.Sprintf(pod, `"1000"`): "<nil>",
		fmt.Sprintf(pod, "1000"):   "spec: the chart renders Pod shop/web with a value of the wrong type in spec.containers[0].env[0].value",
		"{apiVersion: apps/v2, kind: Deployment, metadata: {name: web}}":       "<nil>",
		"{apiVersion: v1, kind: ConfigMap, metadata: {name: web}, unknown: 1}": "<nil>",
	} {
		err := content{Manifest: "---\n" + text}.checkTypes(apikinds.NewParser(), &chart{spec: chartSpec{TargetNamespace: "shop"}})
		if got := fmt.Sprint(err); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
