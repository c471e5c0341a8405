package datacheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// A MovePlan says what "holdfast start --move-data" would copy for an edit.
type MovePlan struct {
	Moves []control.Move
	// Err is why the command cannot copy the data, or nil.
	Err error

	// writers are the workloads of other applications that may write one of the volumes.
	writers []string
	// occupied and outdated are the destinations that have files. Only the latter may be replaced.
	occupied, outdated []string
}

// errNoCopy is matched by a [MovePlan.Err] that no copy by hand would solve either.
var errNoCopy = errors.New("correct the edit")

// planMoves plans a copy for each of some losses, and for each of the edit's other switches.
func (s *volumeView) planMoves(ctx context.Context, e change, losses []loss, switched []move) (p MovePlan) {
	all := slices.Clone(losses)
	for _, m := range switched {
		if l, ok := m.continued(); ok && !e.mayCopy(l) {
			all = append(all, l)
		}
	}
	// No hold waits for these copies, so they must be done before the last one that releases the edit.
	all = append(s.readOnlyLosses(ctx, e, all), all...)

	writers := sets.New[string]()
	for _, l := range all {
		if err := s.checkMovable(ctx, e, l, all); err != nil && !errors.Is(p.Err, errNoCopy) {
			p.Err = err
		}
		isPlanned := slices.ContainsFunc(p.Moves, func(m control.Move) bool { return m.To == l.target() })
		if isPlanned || slices.ContainsFunc(all, l.isPartOf) || l.target() == "" {
			continue
		}

		m := s.moveOf(ctx, e, l)
		p.Moves = append(p.Moves, m)
		writers.Insert(s.otherWriters(e, l)...)
		switch {
		case m.Done, s.inspect(ctx, m.To).isEmpty():
		case m.Replace:
			p.outdated = append(p.outdated, string(m.To))
		case s.dirs.Resolve(m.To).Contains(s.dirs.Resolve(m.From)): // which may be all that it contains
		case s.isInUse(e, m.To, m.From):
			p.Err = cmp.Or(p.Err, fmt.Errorf("another workload uses the files in %s, so they must stay", m.To))
		default:
			p.occupied = append(p.occupied, string(m.To))
		}
	}
	p.writers = sets.List(writers)
	return p
}

// readOnlyLosses returns the read-only files that the edit replaces with an empty volume, which none of the planned
// copies fills.
func (s *volumeView) readOnlyLosses(ctx context.Context, e change, planned []loss) (losses []loss) {
	for _, m := range allMovesBetween(containersOf(e.Before...), containersOf(e.After...)) {
		l, ok := m.continued()
		if !ok || m.isWritten() || e.mayCopy(l) || slices.ContainsFunc(planned, func(other loss) bool { return other.target().Overlaps(l.target()) }) {
			continue
		}
		old := s.inspect(ctx, l.source())
		if (old == filledDir || old == nonDir) && (s.inspect(ctx, l.target()).isEmpty() || e.Moves.Has(l.target())) {
			losses = append(losses, l)
		}
	}
	return losses
}

// Check returns an error unless the command may stop the application and copy its data now.
func (p MovePlan) Check() error {
	switch {
	case p.Err != nil:
		return p.Err
	case len(p.Moves) == 0:
		return errors.New("its edit moves no data")
	case len(p.writers) > 0:
		return fmt.Errorf("%s can write the same data: stop that first", strings.Join(p.writers, " and "))
	default:
		return nil
	}
}

// checkMovable returns an error unless the command can copy the data of one of all losses.
func (s *volumeView) checkMovable(ctx context.Context, e change, l loss, all []loss) error {
	hasRival := slices.ContainsFunc(all, func(other loss) bool { return other.target() == l.target() && other.source() != l.source() })
	switch {
	case l.target() == "":
		return fmt.Errorf("container %s gets no lasting volume at %s: %w", l.to.id.name, l.path, errNoCopy)
	case s.isVacated(ctx, e, l):
		return fmt.Errorf("%s no longer has the data: %w", l.source(), errNoCopy)
	case l.isAmbiguous, hasRival:
		return fmt.Errorf("the node cannot tell which new volume is meant for %s", l.source())
	case l.from.mountAt(l.path).PerPod, l.to.mountAt(l.path).PerPod:
		return fmt.Errorf("each pod has its own directory at %s", l.path)
	}

	for _, volume := range []poddata.Location{l.source(), l.target()} {
		_, _, isClaim := volume.Claim()
		switch found := s.inspect(ctx, volume); {
		case found == unknown:
			return fmt.Errorf("the node cannot read %s", volume)
		case found == nonDir && !isClaim: // A claim may be a filesystem on a device.
			return fmt.Errorf("%s is not a directory", volume)
		}
	}
	return nil
}

// isPartOf reports whether the copy for another loss includes the copy for l.
func (l loss) isPartOf(outer loss) bool {
	inner, isInside := strings.CutPrefix(string(l.source()), string(outer.source())+"/")
	return isInside && outer.target().Join(inner) == l.target()
}

func (s *volumeView) moveOf(ctx context.Context, e change, l loss) control.Move {
	m := control.Move{From: l.source(), To: l.target(), Done: s.isCopied(ctx, e, l)}
	m.Replace = s.hasOutdatedCopy(ctx, e, l) && !s.isInUse(e, m.To, m.From)

	name, _, isClaim := m.To.Claim()
	if !isClaim || s.isBound(m.To) {
		return m
	}
	if dir, isOnHost := s.dirs.Resolve(m.To).HostPath(); isOnHost && !s.liveVolumes.Has(s.claims[name].Spec.VolumeName) {
		m.Directory = dir
	} else if s.live[name] == nil {
		m.NewClaim = newClaimIn(e.After, name)
	}
	return m
}

// newClaimIn describes a claim as some documents define it, or returns nil.
func newClaimIn(docs []manifest.Document, name types.NamespacedName) *control.NewClaim {
	claim := claimsIn(docs)[name]
	if claim == nil {
		return nil
	}
	// A document brings its metadata when it is applied, and could not remove what another client has set.
	key := manifest.Key{Kind: "PersistentVolumeClaim", Namespace: name.Namespace, Name: name.Name}
	if _, isDocument := rollout.Find(docs, key); isDocument {
		return &control.NewClaim{Spec: claim.Spec}
	}
	return &control.NewClaim{Labels: claim.Labels, Annotations: claim.Annotations, Spec: claim.Spec}
}

// otherWriters names the workloads that may write either volume of a loss although the application is stopped.
func (s *volumeView) otherWriters(e change, l loss) (names []string) {
	writesEither := func(m poddata.Mount) bool {
		return m.WritesData() && (s.dirs.Overlap(m.Location, l.source()) || s.dirs.Overlap(m.Location, l.target()))
	}
	for _, d := range e.Neighbors {
		mayRun := d.Key.Kind == "Pod" || e.snapshot.MayWrite(d.Key)
		if mayRun && slices.ContainsFunc(rollout.MountsOf(d), writesEither) {
			names = append(names, d.Key.String())
		}
	}
	return names
}

// isInUse reports whether a workload mounts a volume or a part of it before the edit, even if it is stopped. The part
// except does not count.
func (s *volumeView) isInUse(e change, volume, except poddata.Location) bool {
	volume, except = s.dirs.Resolve(volume), s.dirs.Resolve(except)
	return slices.ContainsFunc(rollout.MountsOf(slices.Concat(e.Before, e.Neighbors)...), func(m poddata.Mount) bool {
		mounted := s.dirs.Resolve(m.Location)
		return m.Location != "" && volume.Contains(mounted) && (!volume.Contains(except) || !except.Contains(mounted))
	})
}

// MoveCommand returns the command that copies an application's data for its edit.
func MoveCommand(application string) shellword.Line {
	return shellword.Command("holdfast start", application).Flag("--move-data")
}

// remedy continues the remedy of a loss with the way to move the data, if there is one.
func (p MovePlan) remedy(application string) shellword.Remedy {
	var stopFirst shellword.Remedy
	if len(p.writers) > 0 {
		stopFirst = shellword.Remedyf("first stop %s, which can write it too, and ", strings.Join(p.writers, " and "))
	}
	byHand := shellword.Remedyf("between %q and %q", shellword.Command("holdfast stop", application), shellword.Command("holdfast start", application))
	switch {
	case errors.Is(p.Err, errNoCopy):
		return ""
	case p.Err != nil:
		return shellword.Remedyf("; or %scopy all of the data yourself %s, because %s", stopFirst, byHand, p.Err.Error())
	}

	remedy := shellword.Remedyf("; or, to move the data, %s", stopFirst)
	if len(p.occupied) > 0 {
		return remedy + shellword.Remedyf("take the present files out of %s and run %q, or finish your own copy %s",
			strings.Join(p.occupied, " and "), MoveCommand(application), byHand)
	}
	remedy += shellword.Remedyf("run %q", MoveCommand(application))
	if len(p.outdated) > 0 {
		remedy += shellword.Remedyf(", which puts the outdated copy in %s into the trash", strings.Join(p.outdated, " and "))
	}
	return remedy
}

// editRemedy begins the remedy of every loss. An undo does not help if the data has left its old volume.
func (r Result) editRemedy() shellword.Remedy {
	if r.Vacated {
		return "correct the edit so that it names the data's new location"
	}
	return "undo or correct the edit"
}

// WithoutCopy returns Problems without their commands, for an edit that other problems hold too. A stop would
// cost downtime for a copy that releases nothing, and the workload might be unable to start again.
func (r Result) WithoutCopy() []manifest.Problem {
	losses := slices.Clone(r.Problems)
	for i := range losses {
		losses[i].Hint = r.editRemedy()
		if !r.Vacated {
			losses[i].Hint += "; to move the data, first solve the edit's other problems, and do not stop the application until then"
		}
	}
	return losses
}

// WithoutDataRemedy is the last alternative of a remedy: the command with which the owner gives data up.
func WithoutDataRemedy(application string) shellword.Remedy {
	return shellword.Remedyf("or, to start without the data, run %q", shellword.Command("holdfast start", application).Flag("--without-data"))
}
