package apps

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A roundCounter counts the rounds of a node, and the visits of each application, which ask whether its workload is frozen.
type roundCounter struct {
	objectApplier

	mu     sync.Mutex
	counts map[string]int
}

func (r *roundCounter) add(what string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts[what]++
}

func (r *roundCounter) IsFrozen(key manifest.Key) bool {
	r.add(key.Name)
	return false
}

// take returns the counts since its last call.
func (r *roundCounter) take() map[string]int {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	counts := r.counts
	r.counts = map[string]int{}
	return counts
}

// startCountedNode returns a node whose applications db and web are at rest.
func startCountedNode(t *testing.T) (*holdNode, *roundCounter) {
	t.Helper()
	n := startHoldNode(t, "web")
	n.stopAgent()

	counter := &roundCounter{objectApplier: n.cfg.Applier, counts: map[string]int{}}
	cfg := n.cfg
	cfg.Applier = counter
	cfg.Rescan = func(context.Context) error { return nil }
	cfg.Report = func([]manifest.Problem, []health.Problem) { counter.add("rounds") }
	n.startAgent(cfg)
	n.write(n.workload("db"), n.workload("web", "image: db", "image: web"))
	time.Sleep(time.Minute)
	counter.take()
	return n, counter
}

func TestReadsCauseNoRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, counter := startCountedNode(t)
		for _, opts := range []control.UpdateOptions{{DryRun: true}, {}} {
			_, err := n.UpdateImages(t.Context(), "db", opts)
			testkit.Must(t, err)
		}
		_, err := n.List(t.Context())
		testkit.Must(t, err)
		n.Refresh(t.Context())

		if diff := cmp.Diff(map[string]int{}, counter.take()); diff != "" {
			t.Errorf("rounds and visits (-want +got):\n%s", diff)
		}
	})
}

func TestTrialVisitsNoOtherApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, counter := startCountedNode(t)
		n.write(n.workload("db", "value: first", "value: second"), n.workload("web", "image: db", "image: web"))
		time.Sleep(5 * time.Minute)

		// The new input is the one reason to visit web.
		if got := counter.take(); got["web"] != 1 || got["db"] < 3 {
			t.Errorf("got the visits %v, want one of web, and those of a trial of db", got)
		}
	})
}
