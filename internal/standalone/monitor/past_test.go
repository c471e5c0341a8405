package monitor

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestCrashLoopListsItsRuns(t *testing.T) {
	first := time.Now().Add(-time.Hour)
	second := first.Add(time.Minute)
	exit := func(workload, pod string, count int, ended time.Time) journal.Exit {
		return journal.Exit{Owners: []journal.Owner{{Kind: "Deployment", Name: workload}}, Pod: pod, EndedBy: journal.Kernel, First: first, Count: count, Ended: ended}
	}
	past := WithExits(nil, []journal.Exit{exit("web", "web-a", 1, first), exit("db", "db-a", 1, first), exit("web", "web-b", 2, second)}, time.Now())

	var got [][]control.Run
	for _, p := range past {
		got = append(got, p.Exit.Runs)
	}
	want := [][]control.Run{{{Pod: "web-a", Ended: first}, {Pod: "web-b", Ended: second}}, {{Pod: "db-a", Ended: first}}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
