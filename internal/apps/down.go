package apps

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// Owners move data during "holdfast down" as they do during a stop, so both record where the workloads had data, and
// the same rules apply to the next start. The difference is that a stop deletes the workloads. After
// "holdfast down" they still exist, so that the node can start them without a write. The kubelet therefore holds
// their pods until the application is confirmed, and the node deletes a workload only if an edit moves its data.
// A paused application applies no edit, so its pods wait only while their data is gone.

// downTimeout is how long pods wait for the first check of their data. What ran must start again even if the
// manifests or the API cannot be read.
const downTimeout = time.Minute

// PrepareDown reads the API before the node stops. The returned function records where the applications have data. It
// must be called when Run has returned and the pods have stopped. PrepareDown is safe for concurrent use.
func (c *Controller) PrepareDown(ctx context.Context) (record func(context.Context) error, _ error) {
	stop, err := c.cfg.Checks.Data.PrepareStop(ctx)
	if err != nil {
		return nil, err
	}

	return func(ctx context.Context) error {
		hasData := false
		for _, a := range c.apps {
			a.noteDown(ctx, stop)
			hasData = hasData || len(a.DownWorkloads) > 0
		}
		if !hasData {
			return nil
		}
		return c.save()
	}, nil
}

// RecordDown is the record of [Controller.PrepareDown] for a node on which no Controller runs, and whose pods have
// stopped. Without the API, it finds neither the data in claims nor the workloads of charts. It returns the
// applications that have those. The pods with claims still wait for the check of a pending edit.
func RecordDown(ctx context.Context, stateDir string, parser *manifest.Parser) (incomplete []string, _ error) {
	stop := datacheck.StopWithoutAPI()
	err := recordWhileDown(stateDir, parser, func(a *application) {
		a.noteDown(ctx, stop)
		for _, key := range without(a.runningWorkloads(), a.DownWorkloads...) {
			if d, _ := rollout.Find(a.objects, key); len(rollout.ClaimsOf([]manifest.Document{d})) > 0 {
				a.DownWorkloads = append(a.DownWorkloads, key)
			}
		}
		if len(a.Active.Charts) > 0 || len(rollout.ClaimsOf(a.objects)) > 0 {
			incomplete = append(incomplete, a.name)
		}
	})
	return incomplete, err
}

// RecordGone records that some host directories had data when a node was backed up, as "holdfast down" would have. The
// restored applications that write them then wait for their data. No Controller may run.
func RecordGone(stateDir string, parser *manifest.Parser, dirs []string) error {
	return recordWhileDown(stateDir, parser, func(a *application) {
		for _, key := range a.runningWorkloads() {
			d, _ := rollout.Find(a.objects, key)
			found := datastate.Found{}
			for _, m := range rollout.MountsOf(d) {
				if dir, isOnHost := m.Location.HostPath(); isOnHost && m.WritesData() && slices.Contains(dirs, dir) {
					found[m.Location] = 0
				}
			}
			a.noteData(key, found)
		}
	})
}

// recordWhileDown calls note for each saved application that is not stopped, and saves the records if one has data.
func recordWhileDown(stateDir string, parser *manifest.Parser, note func(*application)) error {
	store := &revision.Store{Path: filepath.Join(stateDir, storeFile)}
	records, err := store.Load(parser)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}

	hasData := false
	for _, name := range slices.Sorted(maps.Keys(records)) {
		a := newApplication(name, records[name])
		if a.Incomplete {
			return errLocked // a save would drop the Secrets that cannot be decrypted
		}
		if !a.RemovedAt.IsZero() || a.run == stopped {
			continue
		}
		a.objects = a.Active.Documents
		note(a)
		hasData = hasData || len(a.DownWorkloads) > 0
	}
	if !hasData {
		return nil
	}
	return store.Save(records)
}

// noteDown records the data of the workloads that are not stopped.
func (a *application) noteDown(ctx context.Context, stop datacheck.Stop) {
	for _, key := range a.runningWorkloads() {
		d, _ := rollout.Find(a.objects, key)
		a.noteData(key, stop.DataOf(ctx, d))
	}
}

// noteData makes the pods of a workload wait for the check of its data, if it has any.
func (a *application) noteData(key manifest.Key, found datastate.Found) {
	if len(found) > 0 {
		a.NoteStop(found, datacheck.BootID())
		a.DownWorkloads = append(without(a.DownWorkloads, key), key)
	}
}

// heldWorkloads has the workloads whose pods must not start, each with the time at which that ends, or zero.
type heldWorkloads map[workload.Key]time.Time

func heldWorkloadsOf(apps []*application) heldWorkloads {
	held := heldWorkloads{}
	for _, a := range apps {
		for _, key := range a.DownWorkloads {
			held[rollout.WorkloadKey(key)] = a.downDeadline
		}
	}
	return held
}

// HoldsPods reports whether the pods of a workload must not start yet, because its data may have been moved while the
// node was down. It waits until Run has read the records, and is safe for concurrent use.
func (c *Controller) HoldsPods(ctx context.Context, key workload.Key) (bool, error) {
	held, err := c.down.get(ctx)
	deadline, isHeld := held[key]
	return isHeld && (deadline.IsZero() || time.Now().Before(deadline)), err
}

// reviewDown ends the deadline once the data has been checked, and otherwise notes that the pods have started.
func (a *application) reviewDown() {
	switch {
	case a.downDeadline.IsZero():
	case !time.Now().Before(a.downDeadline):
		a.DownWorkloads = nil
	case a.search.hasResult:
		a.downDeadline = time.Time{}
	}
}

// confirmPaused releases the pods of a paused application that was down, unless their data is gone.
func (c *Controller) confirmPaused(ctx context.Context, a *application) {
	c.searchStoppedData(ctx, a)
	a.reviewDown()

	start := datastate.Start{Gone: a.search.gone, HasPods: a.search.wasDown, MayBeEdited: a.MayBeEdited(c.facts(a))}
	for _, d := range a.objects {
		if slices.Contains(a.StoppedWorkloads, d.Key) {
			start.Stopped = append(start.Stopped, d)
		} else {
			start.Workloads = append(start.Workloads, d)
		}
	}

	a.missing = a.Data.Missing(start)
	a.noteMissed(a.missing)
	if a.isDataChecked() && len(a.missing) == 0 {
		a.Data = a.Data.Start(start, time.Now())
		a.DownWorkloads = nil
	}
}

// deleteMovedWorkloads deletes the workloads that were down, and whose data a checked edit moves. Their old pods
// would otherwise start on the old location before their controllers replace them. It is safe for concurrent use.
func (c *Controller) deleteMovedWorkloads(ctx context.Context, e rollout.Edit, h datacheck.History) error {
	for _, key := range h.MovedWhileDown(e) {
		if err := c.cfg.Applier.Delete(ctx, key); err != nil {
			return fmt.Errorf("replace a workload whose data has moved: %w", err)
		}
	}
	return nil
}
