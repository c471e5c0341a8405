package datacheck

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/treediff"
)

// A Comparison has the first few paths in which two places differ. See [treediff.Pair]; missing includes the
// deleted paths.
type Comparison struct {
	missing, foreign []string
	err              error
}

// Comparisons has comparisons by their old and new place.
type Comparisons map[[2]poddata.Location]Comparison

func (f finding) places() [2]poddata.Location { return [2]poddata.Location{f.source(), f.target()} }

// isOnDevice reports whether either place is a filesystem that only "holdfast start --move-data" mounts.
func (f finding) isOnDevice() bool { return f.old == device || f.next == device }

// isComparable reports whether the node can read both places.
func (f finding) isComparable() bool {
	return f.old != unknown && f.next != unknown && !f.isOnDevice() && f.hasSameLayout()
}

// compare decides a move of files that the container writes.
func (s *volumeView) compare(ctx context.Context, e change, f finding) finding {
	f.ownWriters = s.writersAmong(e, e.Before, f.source())
	if !f.old.isEmpty() {
		f.otherWriters = s.writersAmong(e, e.Neighbors, f.source())
	}
	if f.inImage && e.mayWrite(f.from.id.workload) {
		f.ownWriters = append(f.ownWriters, f.from.id.workload)
	}
	isAtRest := len(f.ownWriters)+len(f.otherWriters) == 0
	earlier, wasHeld := e.Earlier[f.places()]

	f.outcome = held
	switch {
	case len(f.ownWriters) == 0 && !f.next.isEmpty() && e.Moves.IsVerified(s.dirs.Resolve(f.source()), s.dirs.Resolve(f.target())):
		f.outcome = copied
	case f.isOnDevice():
		if isAtRest && e.Moves.IsDone(f.source(), f.target()) {
			f.outcome = copied
		}
	case !f.isComparable(): // Only the owner can have made this copy.
		if !f.next.isEmpty() && !f.inImage && (isAtRest || f.old != unknown) {
			f.outcome = warned
		}
	case wasHeld && !isAtRest && !f.old.isEmpty():
		// The owner may be copying. A held edit is checked every few seconds, and no result would be final.
		f.Comparison = earlier
	default:
		f.Comparison = s.compareFiles(ctx, e, f)
		if f.err == nil && len(f.missing)+len(f.otherWriters) == 0 && e.mayAwaitStop(f) {
			f.outcome = copied
		}
		if f.next.isEmpty() {
			f.missing = nil // Those names would say nothing of a later copy.
		}
	}
	return f
}

// mayAwaitStop reports whether the application's own writers need not hold a move whose places are equal so far.
func (e change) mayAwaitStop(f finding) bool {
	switch {
	case len(f.ownWriters) == 0:
		return true
	case rollout.IsStaticPod(f.from.id.workload): // No command stops it, so it could never leave an empty volume.
		return f.old.isEmpty()
	default: // A stop erases a VOLUME, and lets a Job run on.
		return !e.CannotStop && !f.inImage && !slices.ContainsFunc(f.ownWriters, rollout.IsJob)
	}
}

// writersAmong returns the workloads among some documents that can write to a location now.
func (s *volumeView) writersAmong(e change, docs []manifest.Document, l poddata.Location) (writers []manifest.Key) {
	writes := func(m poddata.Mount) bool { return m.WritesData() && s.dirs.Overlap(m.Location, l) }
	for _, d := range docs {
		if e.mayWrite(d.Key) && slices.ContainsFunc(rollout.MountsOf(d), writes) {
			writers = append(writers, d.Key)
		}
	}
	return writers
}

func (e change) mayWrite(workload manifest.Key) bool {
	isDown := slices.Contains(e.Down, workload) || slices.Contains(e.NeighborsDown, workload)
	return !isDown && (rollout.IsStaticPod(workload) || e.snapshot.MayWrite(workload))
}

// compareFiles compares the two places of a move. It takes as long as it makes progress.
func (s *volumeView) compareFiles(ctx context.Context, e change, f finding) Comparison {
	pair := treediff.Pair{SkipTop: isNeverData}
	pair.Original, _ = s.dirs.Resolve(f.source()).HostPath()
	if dir, isOnHost := s.dirs.Resolve(f.target()).HostPath(); isOnHost {
		pair.Copy = dir
	}
	// What another mount covers is either not the container's, or the subject of another move.
	for _, m := range slices.Concat(f.from.mounts, f.to.mounts) {
		if inner, isInside := fspath.Rel(m.Path, f.path); isInside {
			pair.Skip = append(pair.Skip, inner)
		}
	}
	// A move may lead into a subdirectory, or out of one.
	if inner, isInside := s.relative(ctx, f.target(), f.source()); isInside {
		pair.Skip = append(pair.Skip, inner)
	}
	withoutSource := pair
	if inner, isInside := s.relative(ctx, f.source(), f.target()); isInside {
		withoutSource.Skip = append(slices.Clip(pair.Skip), inner)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(dirTimeout, func() { cancel(fscall.ErrTimeout) })
	defer stall.Stop()
	pair.Progress = func() { stall.Reset(dirTimeout) }
	withoutSource.Progress = pair.Progress

	found, err := fscall.Await(ctx, func() (c Comparison, err error) {
		c.missing, err = pair.Missing(ctx)
		if err == nil && len(c.missing) == 0 && !f.old.isEmpty() { // A deletion is a write too.
			c.missing, err = withoutSource.Deleted(ctx)
		}
		if err == nil && (len(c.missing) > 0 || e.PlansMove) {
			c.foreign, err = withoutSource.Foreign(ctx)
		}
		return c, err
	})
	found.err = err
	return found
}
