package claimdata

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/fstrash"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/undolog"
)

const (
	// expiryInterval is how often the free space is checked while a trash outside the pools has data, as the
	// provisioner does for the pools.
	expiryInterval = 5 * time.Second
	// ageSaveInterval is how often ages are saved. A power cut prolongs a trash period by at most that.
	ageSaveInterval = time.Hour
	// missingDiskTimeout is how long after its expiry data is still looked for, because its disk may be unmounted.
	missingDiskTimeout = 30 * 24 * time.Hour
)

// TrashChanged notifies ExpireTrash that a command may have replaced data.
func (g *Gate) TrashChanged() { g.trashChanged.Notify() }

// ExpireTrash erases the replaced data outside the pools by the rules of a pool's trash: once the node has run
// for the trash period, or earlier if the disk is nearly full. It runs until ctx is done, and has no timer while
// the undo log is empty.
func (g *Gate) ExpireTrash(ctx context.Context, log *slog.Logger) error {
	x := &expiry{Gate: g, log: log, born: map[int64]time.Time{}, saved: time.Now()}
	for {
		// A filesystem that hangs must not block the shutdown, so the pass is abandoned then.
		interval, err := fscall.Await(ctx, func() (time.Duration, error) { return x.pass(), nil })
		if err != nil {
			return nil // ctx is done
		}
		var due <-chan time.Time
		if interval > 0 {
			due = time.After(interval)
		}

		select {
		case <-due:
		case <-g.trashChanged:
		case <-ctx.Done():
			if due != nil {
				x.save(nil)
			}
			return nil
		}
	}
}

// An expiry is one call of ExpireTrash.
type expiry struct {
	*Gate
	log *slog.Logger
	// born has the time at which each entry had the age 0, by the monotonic clock.
	born  map[int64]time.Time
	saved time.Time
}

// pass erases what is due. It returns the time until the next pass, or 0 if there is none.
func (x *expiry) pass() time.Duration {
	entries, err := x.undoLog().Read()
	if err != nil {
		x.log.Warn("cannot read the undo log; replaced data outside the pools does not expire", "err", err)
	}
	if len(entries) == 0 {
		return 0
	}

	interval := ageSaveInterval
	var gone undolog.Entries
	for _, e := range entries.InErasureOrder() {
		if _, ok := x.born[e.ID]; !ok {
			x.born[e.ID] = time.Now().Add(-e.Age)
		}
		e.Age = time.Since(x.born[e.ID])
		isGone, isRetained := x.expire(e)
		if isGone {
			gone = append(gone, e)
		}
		if isRetained {
			interval = expiryInterval
		}
	}
	if len(gone) > 0 || time.Since(x.saved) >= ageSaveInterval {
		x.save(gone)
	}
	return interval
}

// expire erases the data of an entry if that is due. It reports whether the data has now gone, and whether it is
// still retained outside the pools.
func (x *expiry) expire(e undolog.Entry) (isGone, isRetained bool) {
	if e.Period == 0 {
		return false, false
	}
	for _, trash := range mountedTrashes(e) {
		if e.Age < e.Period && trash.Has(e.Name()) && !x.isNearlyFull(string(trash)) {
			return false, true
		}
		// A command may be about to put the data there.
		if e.Age < e.Period && !trash.Has(e.Name()) {
			continue
		}
		switch err := trash.Erase(e.Name()); {
		case err == nil:
			x.log.Info("erased replaced data", "dir", trash.Path(e.Name()), "object", e.Claim)
			return true, false
		case !errors.Is(err, fs.ErrNotExist):
			x.log.Warn("cannot erase replaced data", "dir", trash.Path(e.Name()), "err", err)
			return false, false
		}
	}
	if e.Pool != "" {
		return e.Age >= e.Period, false
	}
	return e.Age >= e.Period+missingDiskTimeout, false
}

// save records the ages of the entries, and which have lost their data.
func (x *expiry) save(gone undolog.Entries) {
	x.saved = time.Now()
	err := x.undoLog().Update(func(all undolog.Entries) undolog.Entries {
		for i, e := range all {
			if born, ok := x.born[e.ID]; ok {
				all[i].Age = time.Since(born)
			}
			if gone.Has(e.ID) {
				all[i].Period = 0
			}
		}
		all = all.Prune()
		maps.DeleteFunc(x.born, func(id int64, _ time.Time) bool { return !all.Has(id) })
		return all
	})
	if err != nil {
		x.log.Debug("cannot update the undo log", "err", err)
	}
}

// mountedTrashes is trashesOf without mounting a device, which may belong to another claim by now.
func mountedTrashes(e undolog.Entry) (trashes []fstrash.Trash) {
	if !isDevice(e.Path) {
		return trashesOf(e, e.Path)
	}
	points, _ := mountPointsOf(e.Path) // The next pass tries again.
	for _, point := range points {
		trashes = append(trashes, fstrash.Trash(point))
	}
	return trashes
}

// isNearlyFull reports whether the trash at dir, which is outside the pools, must be erased early. The trash of a pool
// on the same disk is erased first, because any user can fill it with deleted claims.
func (g *Gate) isNearlyFull(dir string) bool {
	d, err := diskOf(dir)
	return err == nil && (d.available < g.trashReserve(d) || d.lacksInodes) && !g.poolsHaveTrash(d)
}
