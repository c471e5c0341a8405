package datacheck

import (
	"context"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// The node never compares the files of two volumes. It knows that data has arrived from its own record of a copy, or
// from the owner, who says so by starting a stopped application.

// isAwaited reports whether a location is in one of [History.Awaited], under any name.
func (s *volumeView) isAwaited(e change, l poddata.Location) bool {
	return l != "" && slices.ContainsFunc(e.Awaited, func(awaited poddata.Location) bool { return s.dirs.Resolve(awaited).Contains(s.dirs.Resolve(l)) })
}

// needsData reports whether a container is known to expect the data of its predecessor: it runs the same image, or
// its volume waits for a copy.
func (s *volumeView) needsData(e change, l loss) bool {
	return l.to.hasSameImage(l.from) || s.isAwaited(e, l.target())
}

// hasOutdatedCopy reports whether the target of a loss has what an earlier move has left there. The owner may have used
// that directory for other files since, which then have no name in common with the data.
func (s *volumeView) hasOutdatedCopy(ctx context.Context, e change, l loss) bool {
	if !e.Table[l.target()].HasCopy {
		return false
	}
	names := s.topNames(ctx, l.target())
	return len(names) == 0 || len(s.lackedNames(ctx, l.source(), names)) < len(names)
}

// isVacated reports whether the old volume of a loss no longer exists, or has been emptied since the stop.
func (s *volumeView) isVacated(ctx context.Context, e change, l loss) bool {
	volume := l.from.mountAt(l.path).Location
	found := s.inspect(ctx, volume)
	return found == absent || (found == emptyDir && e.Table[volume].IsWatched())
}

// isCopied reports whether "holdfast start --move-data" has copied the data of a loss, and the copy still exists.
func (s *volumeView) isCopied(ctx context.Context, e change, l loss) bool {
	if !e.Moves.IsDone(l.source(), l.target()) {
		return false
	}
	copied := s.inspect(ctx, l.target())
	return !copied.isEmpty() || (copied == emptyDir && s.inspect(ctx, l.source()) == emptyDir)
}

// isConfirmed reports whether the owner has started the application after a stop of the container's workload.
func (e change) isConfirmed(c container) bool {
	return e.StartedByOwner && !e.snapshot.MayWrite(c.id.workload)
}

// isCopiedByHand reports whether the files in an awaited volume count as the data of a loss. They do not after an
// unfinished "holdfast start --move-data", whose destination may still have an outdated copy. Neither does the
// outdated copy of an earlier move, unless it has changed since the stop: the owner may have stopped for another reason.
// An empty source shows that its files have been moved, unless only its disk is missing.
func (s *volumeView) isCopiedByHand(ctx context.Context, e change, l loss) bool {
	target := l.target()
	isOutdated := e.Table[target].HasCopy || e.wasMovedFrom(target)
	switch {
	case s.isVacated(ctx, e, l) && (!isOutdated || s.missingDisk(l.from.mountAt(l.path).Location) == nil):
		return true
	case !e.isConfirmed(l.from), e.Moves.Has(target):
		return false
	case isOutdated:
		return !e.StoppedAt.IsZero() && s.wasTouched(ctx, target, e.StoppedAt)
	default:
		return true
	}
}

// wasMovedFrom reports whether a recent edit has moved the data out of a volume.
func (e change) wasMovedFrom(l poddata.Location) bool {
	return slices.ContainsFunc(e.LeftBehind, func(left LeftBehind) bool { return left.Moved && left.Data == l })
}

// An arrival is what the node knows of the data of a move that is not held. It has the fields of [LeftBehind].
type arrival struct {
	isMoved, isQuiet bool
	lacks            string
}

// arrivalOf describes a move that is not held. old is what its old volume contains.
func (s *volumeView) arrivalOf(ctx context.Context, e change, m move, old contents) arrival {
	l, ok := m.continued()
	if !ok || !s.needsData(e, l) || e.WithoutData || e.mayCopy(l) {
		return arrival{isQuiet: old == emptyDir}
	}
	if e.isConfirmed(l.from) && s.isCopied(ctx, e, l) {
		return arrival{isMoved: true, isQuiet: true}
	}

	former := s.formerNames(ctx, e, l)
	lacked := s.lackedNames(ctx, l.target(), former)
	source := e.Table[l.source()]

	var a arrival
	switch {
	case old == absent, s.inspect(ctx, l.target()).isEmpty():
	case s.isAwaited(e, l.target()): // The copy has released the edit.
		a.isMoved = true
	case source.WasEmptied():
		return arrival{isMoved: true} // The new volume has nothing of what the program has written since its start.
	case source.IsWatched(): // Two data sets of one program have the same names too.
		a.isMoved = old == emptyDir || (len(lacked) < len(former) && s.wasTouched(ctx, l.target(), e.StoppedAt))
	}

	// Without a copy, an old volume that has files gets a warning anyway.
	if len(lacked) > 0 && (a.isMoved || old.isEmpty()) {
		a.lacks = lacked[0]
	}
	// The node cannot tell whether the owner has updated all of an outdated copy.
	isComplete := a.isMoved && e.isConfirmed(l.from) && !e.Table[l.target()].HasCopy
	a.isQuiet = a.lacks == "" && (old == emptyDir || isComplete)
	return a
}
