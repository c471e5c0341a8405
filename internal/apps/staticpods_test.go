package apps

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/test/harness/apptest"
)

func TestStaticPodsOfAStoppedApplication(t *testing.T) {
	for name, tc := range map[string]struct {
		file, claim          string
		stopped              bool
		wantListed, wantWarn bool
	}{
		"in its file":      {"notes/claim.yaml", "other", true, true, true},
		"in its directory": {"notes/pod.yaml", "other", true, true, true},
		"with its claim":   {"other.yaml", "notes", true, true, true},
		"unrelated":        {"other.yaml", "other", true, false, false},
		"not stopped":      {"notes/claim.yaml", "notes", false, true, false},
	} {
		pod := `{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: i}],
  volumes: [{name: v, persistentVolumeClaim: {claimName: ` + tc.claim + `}}]}}`
		docs := append(apptest.Parse(t, apptest.Settings("a: b")), apikinds.NewParser().Parse(tc.file, []byte(pod)).Documents...)
		docs[0].File = "notes/claim.yaml"
		c := &Controller{input: newInput(manifestdir.Set{Documents: docs}, true)}
		view := control.Application{Name: "notes", Files: []string{docs[0].File}, Claims: []string{"default/notes"}, Stopped: tc.stopped}

		warnings := c.describeStaticPods(&application{source: &c.input.applications[0]}, &view)
		if (len(view.StaticPods) == 1) != tc.wantListed || health.Has(warnings, health.StaticPodNotStopped) != tc.wantWarn {
			t.Errorf("%s: got the pods %v and the warnings %v", name, view.StaticPods, warnings)
		}
	}
}
