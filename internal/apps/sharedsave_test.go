package apps

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// An editedStore counts the saves that add second revisions, and fails those beyond a limit.
type editedStore struct {
	recordStore
	limit int32
	// saved is the number of second revisions on the disk.
	saves, saved atomic.Int32
}

func (s *editedStore) Save(records map[string]*revision.Record) error {
	var edited int32
	for _, r := range records {
		if r.Active.Number == 2 {
			edited++
		}
	}
	if edited > s.saved.Load() && s.saves.Add(1) > s.limit {
		return errors.New("the disk is full")
	}
	s.saved.Store(edited)
	return s.recordStore.Save(records)
}

// An editedApplier passes the number of edited workloads in each publication to onUpdate.
type editedApplier struct {
	objectApplier
	edits    []manifest.Document
	onUpdate func(edited int32)
}

func (e editedApplier) Update(desired applier.Desired) {
	var edited int32
	for _, d := range desired.Documents {
		for _, edit := range e.edits {
			if d.Sum() == edit.Sum() {
				edited++
			}
		}
	}
	e.onUpdate(edited)
	e.objectApplier.Update(desired)
}

func TestEditsOfOneRoundShareASave(t *testing.T) {
	// With two saves all edits are applied. With one, the others must not reach the applier.
	for limit, want := range map[int32]int32{2: 4, 1: 1} {
		synctest.Test(t, func(t *testing.T) {
			n := startHoldNode(t, "a", "b", "c")
			n.stopAgent()
			var originals, edits []manifest.Document
			for _, name := range []string{"db", "a", "b", "c"} {
				originals = append(originals, n.workload(name, "image: db", "image: "+name))
				edits = append(edits, n.workload(name, "image: db", "image: "+name, "value: first", "value: second"))
			}

			store := &editedStore{recordStore: n.store, limit: limit}
			var published atomic.Int32
			cfg := n.cfg
			cfg.Applier = editedApplier{n.cfg.Applier, edits, func(edited int32) {
				published.Store(edited)
				if saved := store.saved.Load(); edited > saved {
					t.Errorf("%d edits are published, and only %d are saved", edited, saved)
				}
			}}
			// A slow round lets all of its checks end before the next.
			cfg.Report = func([]manifest.Problem, []health.Problem) { time.Sleep(100 * time.Millisecond) }
			n.startAgent(cfg)
			n.reads <- func(context.Context) { n.store = store }
			n.write(originals...)
			time.Sleep(time.Minute)

			n.write(edits...)
			time.Sleep(10 * time.Second)
			if got := published.Load(); got != want {
				t.Errorf("with %d saves, %d edits are applied, want %d", limit, got, want)
			}
		})
	}
}
