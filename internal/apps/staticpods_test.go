package apps

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestStaticPodsOfAStoppedApplication(t *testing.T) {
	for name, tc := range map[string]struct {
		file, claim          string
		stopped              bool
		wantListed, wantWarn bool
	}{
		"in its file":    {"notes.yaml", "other", true, true, true},
		"with its claim": {"other.yaml", "notes", true, true, true},
		"unrelated":      {"other.yaml", "other", true, false, false},
		"not stopped":    {"notes.yaml", "notes", false, true, false},
	} {
		pod := `{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: i}],
  volumes: [{name: v, persistentVolumeClaim: {claimName: ` + tc.claim + `}}]}}`
		c := &Controller{input: &input{staticPods: apikinds.NewParser().Parse(tc.file, []byte(pod)).Documents}}
		view := control.Application{Name: "notes", Files: []string{"notes.yaml"}, Claims: []string{"default/notes"}, Stopped: tc.stopped}

		warnings := c.describeStaticPods(&view)
		if (len(view.StaticPods) == 1) != tc.wantListed || health.Has(warnings, health.StaticPodNotStopped) != tc.wantWarn {
			t.Errorf("%s: got the pods %v and the warnings %v", name, view.StaticPods, warnings)
		}
	}
}
