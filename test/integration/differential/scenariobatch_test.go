//go:build full

package differential

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// An outage affects all pods of a node, so scenarios run in batches. Those of a batch have the same sequence of outages,
// and wait for each other before each. A pod thus meets only the outages of its own scenario, with or without the others.

// playAll runs each scenario as a subtest.
func playAll(t *testing.T, scenarios []scenario) {
	nodes := startPair(t)
	byOutages := map[string][]scenario{}
	for _, sc := range scenarios {
		key := fmt.Sprint(sc.outages())
		byOutages[key] = append(byOutages[key], sc)
	}

	// Scenarios mostly wait, so more of them run at a time than -parallel allows.
	limit := min(10*runtime.NumCPU(), 40)
	for _, key := range slices.Sorted(maps.Keys(byOutages)) {
		group := byOutages[key]
		if len(group[0].outages()) == 0 {
			nodes.playIndependent(t, group, limit)
			continue
		}
		batches := (len(group) + limit - 1) / limit
		for batch := range slices.Chunk(group, (len(group)+batches-1)/batches) {
			nodes.playBatch(t, batch)
		}
	}
}

func (sc scenario) outages() []outage {
	var all []outage
	for _, st := range sc.allSteps() {
		if st.outage != "" {
			all = append(all, st.outage)
		}
	}
	return all
}

// playIndependent runs scenarios that have no outage. Each starts as soon as fewer than limit are running.
func (p pair) playIndependent(t *testing.T, scenarios []scenario, limit int) {
	var running errgroup.Group
	running.SetLimit(limit)
	for _, sc := range scenarios {
		running.Go(func() error {
			t.Run(sc.name, func(t *testing.T) { sc.play(t, p, nil) })
			return nil
		})
	}
	testkit.Must(t, running.Wait())
}

// playBatch runs scenarios that have the same outages, and causes those outages.
func (p pair) playBatch(t *testing.T, batch []scenario) {
	var running sync.WaitGroup
	defer running.Wait()
	var barriers []*barrier
	for _, sc := range batch {
		b := &barrier{arrived: make(chan struct{}, 1), released: make(chan struct{})}
		barriers = append(barriers, b)
		defer close(b.released)
		running.Go(func() {
			defer close(b.arrived)
			t.Run(sc.name, func(t *testing.T) { sc.play(t, p, b) })
		})
	}

	var snapshot string
	for _, o := range batch[0].outages() {
		if barriers = gather(barriers); len(barriers) == 0 {
			return
		}
		if !o.isOfEtcd() {
			p[0].begin(o)
			p[1].begin(o)
		}
		release(barriers)

		barriers = gather(barriers)
		switch o {
		case etcdSnapshot:
			snapshot = p[0].Snapshot()
		case etcdRestore:
			p[0].Restore(snapshot)
		default:
			p[0].end(o)
			p[1].end(o)
		}
		release(barriers)
	}
}

// A barrier holds up one scenario while playBatch stops or starts the kubelets.
type barrier struct {
	arrived  chan struct{} // closed when the scenario has ended
	released chan struct{} // closed when playBatch returns
}

func (b *barrier) wait(t *testing.T) {
	t.Helper()
	b.arrived <- struct{}{} // the buffer keeps this from blocking after playBatch has failed
	if _, ok := <-b.released; !ok {
		t.Fatal("the outage has failed")
	}
}

// gather waits until each scenario has ended or is at its barrier, and returns the barriers of the latter. A scenario
// ends early if it fails, or if -run omits it.
func gather(barriers []*barrier) []*barrier {
	return slices.DeleteFunc(barriers, func(b *barrier) bool {
		_, isWaiting := <-b.arrived
		return !isWaiting
	})
}

func release(barriers []*barrier) {
	for _, b := range barriers {
		b.released <- struct{}{}
	}
}
