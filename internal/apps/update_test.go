package apps

import (
	"os"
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

func TestRejectedCommandHasARemedy(t *testing.T) {
	for _, caller := range []string{"restart", "paused", "update", "rollback"} {
		synctest.Test(t, func(t *testing.T) {
			n := startHoldNode(t)
			if caller == "rollback" {
				n.try("edit", n.workload("db", "value: first", "value: second"))
			}
			testkit.Must(t, os.Remove(n.dir+"/kubelet/seccomp/db.json"))
			remedy := "put the file into " + n.dir + "/kubelet/seccomp, "
			if got := n.try(caller); !strings.HasPrefix(got, "application db is unchanged: db.yaml:") || !strings.Contains(got, "Remedy: "+remedy) {
				t.Errorf("%s: got %q, want the cause and the remedy %q", caller, got, remedy)
			}
			if caller != "update" {
				return
			}

			records, err := SavedRecords(n.dir, n.cfg.Parser)
			testkit.Must(t, err)
			warning := newApplication("db", records["db"]).updateProblems()[0]
			if text := warning.Summary(); strings.Count(text, "db.yaml") != 1 || strings.Count(text, "default/db") != 1 || !strings.HasPrefix(string(warning.Hint), remedy) {
				t.Errorf("got the warning %q, want its place once, and the remedy %q", warning, remedy)
			}
		})
	}
}
