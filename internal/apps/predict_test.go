package apps

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

func TestPredictionKnowsGoodFiles(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	follow(c, inputOf(t, "web=Deployment/web@v2"), "web")
	c.apps["web"].Accept()

	for version, want := range map[string]bool{"v1": true, "v3": false} {
		source := inputOf(t, "web=Deployment/web@"+version).applications[0]
		if got := dataEdit(source, c.apps["web"].Record, rollout.Edit{}).Restores; got != want {
			t.Errorf("%s: restores good files: got %t, want %t", version, got, want)
		}
	}
}
