package apps

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// The newer image would run as root, which the workload forbids.
func TestFailedUpdateIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		var reported atomic.Pointer[[]health.Problem]
		restartAgent := func() {
			n.stopAgent()
			cfg := n.cfg
			cfg.Report = func(_ []manifest.Problem, problems []health.Problem) { reported.Store(&problems) }
			n.startAgent(cfg)
			n.write(n.workload("db"))
			time.Sleep(time.Minute)
		}
		wantWarning := func(when string, want bool) {
			t.Helper()
			got := slices.ContainsFunc(*reported.Load(), func(p health.Problem) bool {
				return p.Code == health.UpdateFailed && strings.Contains(p.Message, "root")
			})
			if got != want {
				t.Errorf("%s: got the problems %v, want UpdateFailed: %t", when, *reported.Load(), want)
			}
		}
		update := func(opts control.UpdateOptions) error {
			_, err := n.UpdateImages(t.Context(), "db", opts)
			return err
		}
		restartAgent()

		n.build.Add(1)
		n.isRoot.Store(true)
		if update(control.UpdateOptions{}) == nil {
			t.Fatal("the update succeeded")
		}
		wantWarning("after the failure", true)
		testkit.Must(t, update(control.UpdateOptions{DryRun: true}))
		wantWarning("after a dry run", true)

		n.build.Add(-1)
		n.isRoot.Store(false)
		restartAgent()
		wantWarning("after a restart of the agent", true)
		testkit.Must(t, update(control.UpdateOptions{}))
		wantWarning("after an update that found nothing new", false)
	})
}
