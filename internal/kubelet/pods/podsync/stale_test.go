package podsync

import (
	"os"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

func TestStaleMounts(t *testing.T) {
	for policy, wantRestarts := range map[v1.RestartPolicy]int32{v1.RestartPolicyAlways: 1, v1.RestartPolicyOnFailure: 1, v1.RestartPolicyNever: 0} {
		t.Run(string(policy), func(t *testing.T) {
			w := newWorld(t, nil)
			w.pod.Spec.RestartPolicy = policy
			w.mustSync()
			if err := os.Rename(w.root+"/kubelet", w.root+"/kubelet.before"); err != nil {
				t.Fatal(err)
			}
			w.mustSync()
			w.mustSync() // must not restart again
			w.wantRunning("main")
			if got := w.newest("main").RestartCount; got != wantRestarts {
				t.Errorf("got %d restarts, want %d", got, wantRestarts)
			}
			if events := w.eventsSoFar(); !slices.ContainsFunc(events, func(e string) bool { return strings.Contains(e, reason.StaleMounts) }) {
				t.Errorf("no event %s among %q", reason.StaleMounts, events)
			}
		})
	}
}
