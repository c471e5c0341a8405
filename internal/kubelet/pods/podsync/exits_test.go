package podsync

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestFailedExitsAreReported(t *testing.T) {
	for cause, test := range map[journal.Ender]struct {
		end  func(w *world, probes *liveProbes)
		want string
	}{
		journal.Itself: {
			func(w *world, _ *liveProbes) {
				testkit.Must(w.t, w.fake.ExitWith(w.newest("main").ID, crifake.Exit{Code: 3, Message: "a line of its log"}))
				w.mustSync()
				w.mustSync()
			},
			"exited with code 3",
		},
		journal.LivenessProbe: {
			func(w *world, probes *liveProbes) {
				probes.results[w.newest("main").ID] = "dead"
				w.mustSync()
				w.mustSync()
			},
			"was killed because its liveness probe failed; exit code 137 (SIGKILL)",
		},
		journal.StopTimeout: {
			func(w *world, _ *liveProbes) {
				testkit.Must(w.t, w.SyncTerminating(w.t.Context(), w.pod, w.inspect(), nil))
			},
			"was killed because it did not stop within its grace period; exit code 137 (SIGKILL)",
		},
	} {
		t.Run(string(cause), func(t *testing.T) {
			t.Parallel()
			probes := &liveProbes{planProbes: planProbes{results: map[string]string{}}}
			w := newWorld(t, func(c *Config) { c.Probes, c.Journal = probes, journal.NewRecorder(nil, slog.New(slog.DiscardHandler)) })
			probes.w = w
			w.pod.Spec.TerminationGracePeriodSeconds = new(int64(1))
			w.main().LivenessProbe = &v1.Probe{}
			w.fake.SetProgram("main", crifake.Program{IgnoresTerm: true})
			w.mustSync()
			test.end(w, probes)

			got := slices.DeleteFunc(w.eventsSoFar(), func(e string) bool { return !strings.Contains(e, "ContainerFailed") })
			if diff := cmp.Diff(got, []string{"Warning ContainerFailed Container main " + test.want}); diff != "" {
				t.Errorf("events: got -, want +:\n%s", diff)
			}
			if got := testutil.ToFloat64(w.failedExits.WithLabelValues(string(cause))); got != 1 {
				t.Errorf("got a count of %v, want 1", got)
			}
		})
	}
}
