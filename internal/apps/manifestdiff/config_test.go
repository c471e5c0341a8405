package manifestdiff

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestNoteRestarts(t *testing.T) {
	version := func(title string) []manifest.Document {
		return apikinds.NewParser().Parse("a.yaml", []byte(`---
{apiVersion: v1, kind: ConfigMap, metadata: {name: site}, data: {TITLE: `+title+`}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {a: b}},
 template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i, envFrom: [{configMapRef: {name: site}}]}]}}}}`)).Documents
	}
	for setting, want := range map[bool]string{true: "the pods of Deployment default/web are replaced", false: ""} {
		edit := rollout.Edit{Before: version("old"), After: version("new"), RestartOnChange: setting}
		changes := Compare(edit.Before, edit.After, nil, "edge-1")
		NoteRestarts(changes, edit)
		if got := changes[0]; got.Effect != want || got.StopsPods != setting {
			t.Errorf("restartOnChange %t: got %+v, want the effect %q", setting, got, want)
		}
	}
}
