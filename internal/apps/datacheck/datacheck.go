// Package datacheck applies the rule for edits of volumes:
//
//	Where the same image had data at a path, an edit is held if that path would get an empty volume, or if it
//	is a declared VOLUME that would get none.
//
// Any other switch or removal of a data mount is applied, with a warning that it leaves data behind. The rule uses only
// what the owner has declared and what the node can see: a database cannot be recognized, and neither can a good copy.
//
// # Example
//
// PostgreSQL has its files in the claim db. The owner edits the Deployment to mount the directory /srv/db instead. The
// columns on the right are what the application's record has after each step; see [History] and package datastate.
//
//	step                              result of the check      Awaited   LeftBehind
//	1. the owner edits the file       held: /srv/db is empty   /srv/db
//	2. files appear in /srv/db        held: it still writes    /srv/db
//	3. holdfast start --move-data     applied                  claim db  claim db, moved
//	4. the owner undoes the edit      held: db is outdated     claim db  claim db, moved
//
// In step 2, /srv/db has files, and would pass the rule. Awaited remembers that it was empty, so its files release
// nothing. The hold ends with the command of step 3, or with a stop, a copy by hand and a start. From then on the claim
// is the outdated volume, so it is awaited in turn, and step 4 needs a move back.
//
// # Files
//
//	moves.go        which containers no longer have which data; pure
//	volumes.go      what is in a claim or a directory; dotfiles.go: when dotfiles are not data
//	datacheck.go    which moves are certain losses
//	moveplan.go     what "holdfast start --move-data" copies, and the remedy of a loss
//	arrival.go      whether the data has reached its new volume; names.go: which names a copy by hand lacks
//	touched.go      whether the owner has written to an outdated copy
//	leftbehind.go   what to warn of, and until when
//	stopped.go      whether a stopped workload still has its data; volatile.go: which data a reboot erases
//
// The package changes and saves nothing. It starts a goroutine only to read a host directory.
package datacheck

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// A Checker checks edits. It is safe for concurrent use.
type Checker struct {
	Cluster *rollout.Cluster
	// ImageVolumes returns the VOLUME directories of an image, or none if the node lacks it.
	ImageVolumes func(ctx context.Context, image string) ([]string, error)
	// RootDir is the node's root directory.
	RootDir string
	// MissingDisk, if not nil, returns the missing disk of a path whose data is not found, or nil.
	MissingDisk func(path string) *presence.MissingDiskError

	dirReads fscall.Tracker
}

// History is what the record of an application says about its data; see the package's example. All fields are optional.
type History struct {
	// Application is the name that the commands in remedies use.
	Application string

	// Awaited are the volumes whose files do not count as the program's data until a copy has been finished. Such a
	// volume was empty when the edit was first checked, or the program has since left it in a move or a rollback.
	Awaited []poddata.Location
	// Table says which volumes had files at a stop, and which were emptied during a stop. If such a volume is empty and
	// its replacement has files, the owner has moved them. The checks use Awaited in place of the table's marks.
	Table datastate.Table
	// Down are the workloads that have not run since "holdfast down". They exist, but write nothing.
	Down []manifest.Key
	// LeftBehind are the volumes that recent edits have taken from a workload.
	LeftBehind []LeftBehind
	// Moves are the copies that "holdfast start --move-data" has begun since the application last ran.
	Moves datastate.Moves
	// StartedByOwner is set from the owner's start of a stopped application until it runs. That start says that a copy
	// by hand is complete.
	StartedByOwner bool
	// StoppedAt is when the owner last stopped the application, or zero if that is unknown.
	StoppedAt time.Time
	// Neighbors are the applied objects of all other applications, and the static pods.
	Neighbors []manifest.Document

	// Restores is set for a rollback, or for an edit that returns to a good revision, as "git revert" does. The program
	// has worked on those volumes, so an empty one holds the edit only if it is awaited or its data has been moved away.
	// A missing volume still holds the edit.
	Restores bool
	// HasFailed is set if the applied revision has failed its trial. The edit may be correcting a wrong path, so a
	// workload that is down has nothing to lose in an empty volume.
	HasFailed bool
	// NeverWorked is set if, besides, no revision has ever been good. A workload that is down then has nothing to lose
	// even in a volume with files.
	NeverWorked bool
	// WithoutData is set by "holdfast start --without-data". A loss then causes neither a hold nor a warning.
	WithoutData bool
	// PlansMove is set by "holdfast start --move-data". A loss then causes no hold, so that all other checks run.
	PlansMove bool

	// Digest returns the digest that an image of the new version is pinned to, or "". The VOLUME directories of that
	// image count, and not those of whatever its tag names now.
	Digest func(rollout.Image) string
}

// NamesOf returns the names under which the node may have the image that a container will run. A tag may name
// another image than the revision's digest, or none, as on a restored node.
func (h History) NamesOf(image rollout.Image) []string {
	if h.Digest == nil || h.Digest(image) == "" {
		return []string{image.Container.Image}
	}
	return imagepin.Names(map[string]string{image.Container.Image: h.Digest(image)})
}

type change struct {
	rollout.Edit
	History
	snapshot *rollout.Snapshot
}

// A Result says what an edit does to the data of its application.
type Result struct {
	// Problems hold the edit. All losses are one problem, because their remedy must be followed only once.
	Problems []manifest.Problem
	// LeftBehind is [History.LeftBehind] once the edit is applied.
	LeftBehind []LeftBehind
	// Awaited is [History.Awaited] for the next check.
	Awaited []poddata.Location
	// Vacated is set if a directory that the applied revision mounts no longer exists, or if the edit is held for one
	// that has been emptied since the stop. The owner has moved the data for the edit, so the applied revision must not
	// start either.
	Vacated bool
	// MovedAway are the old volumes whose files are now only in their replacements. A return to them would be held.
	MovedAway []poddata.Location
	// Copies are the old and the new volumes of the complete moves that have left a copy in the old volume.
	Copies []poddata.Location
	// Move is set if the edit has a loss, or for [History.PlansMove].
	Move MovePlan
}

// A loss is a path at which a container would certainly start without the data that its image had there.
type loss struct {
	from, to container
	path     string
	// isAmbiguous is set if the data may be meant for another container.
	isAmbiguous bool
}

func (l loss) source() poddata.Location { return l.from.dataAt(l.path) }

// target is "" if the container gets no volume that outlives its pod.
func (l loss) target() poddata.Location { return l.to.dataAt(l.path) }

// Check checks an edit. It finds no VOLUME in an image that has not been pulled.
func (c *Checker) Check(ctx context.Context, edit rollout.Edit, history History) (Result, error) {
	e := change{Edit: edit, History: history}
	moves := movesBetween(e.lastStarted(), containersOf(e.After...))
	if len(moves) == 0 && len(e.LeftBehind) == 0 && !e.PlansMove {
		return Result{LeftBehind: e.removedKeys(), Awaited: e.Awaited}, nil
	}
	volumes, err := c.readVolumes(ctx, slices.Concat(e.Expected, e.After))
	if err != nil {
		return Result{}, err
	}
	e.snapshot, err = c.Cluster.Snapshot(ctx)
	if err != nil {
		return Result{}, err
	}
	volumes.hadVisible = slices.Concat(e.Table.Visible(), visibleAmong(e.LeftBehind))

	isSame := func(a, b poddata.Location) bool { return volumes.isSame(ctx, a, b) }
	found := Result{Awaited: e.Awaited}
	var losses []loss
	var left, switched []move
	for _, m := range moves {
		if m.isVoid(isSame) || !volumes.isBound(m.data()) {
			continue
		}
		source := m.from.mountAt(m.path).Location // unlike m.data(), it has no subPathExpr
		if m.isInner {
			source = m.data()
		}
		old := volumes.inspect(ctx, source)
		if !e.hadData(m, old) {
			continue
		}

		lost, err := volumes.lossOf(ctx, e, m)
		if err != nil {
			return Result{}, err
		}
		if len(lost) > 0 && e.WithoutData {
			continue
		}
		losses = append(losses, lost...)
		if len(lost) == 0 {
			m.arrival = volumes.arrivalOf(ctx, e, m, old)
			if m.isMovedAway(old) {
				found.MovedAway = append(found.MovedAway, source)
			}
			if !old.isEmpty() {
				switched = append(switched, m)
			}
			if !old.isEmpty() && m.isQuiet {
				found.Copies = append(found.Copies, m.data(), m.to[0].dataAt(m.path))
			}
		}
		found.Vacated = found.Vacated || old == absent
		if old != absent || m.lacks != "" {
			left = append(left, m)
		}
	}

	for _, l := range losses {
		found.Vacated = found.Vacated || volumes.isVacated(ctx, e, l)
		if l.target() != "" && !slices.Contains(found.Awaited, l.target()) {
			found.Awaited = append(slices.Clip(found.Awaited), l.target())
		}
	}
	if len(losses) > 0 || e.PlansMove {
		found.Move = volumes.planMoves(ctx, e, losses, switched)
	}
	if len(losses) > 0 && !e.PlansMove {
		remedy := found.editRemedy() + found.Move.remedy(e.Application) + "; " + WithoutDataRemedy(e.Application)
		found.Problems = []manifest.Problem{losses[0].to.doc.Problem(manifest.ReasonNotApplied, "", volumes.describe(ctx, e, losses), remedy)}
	}
	found.LeftBehind = e.leftBehind(left, isSame)
	return found, ctx.Err() // After the end of ctx, no directory looks empty.
}

// isMovedAway reports whether a move that is not held has left no data in its old volume, whose contents are old.
func (m move) isMovedAway(old contents) bool {
	isRenamed := old == absent && len(m.to) == 1 && m.to[0].hasSameImage(m.from) && m.to[0].dataAt(m.path) != ""
	return isRenamed || (old == emptyDir && m.isMoved)
}

// lastStarted returns the containers of Before. Where the edit leaves the mount of a workload without replicas as it
// is, the workload has the data with which it last ran, because a move in between is held only at the next start.
func (e change) lastStarted() []container {
	containers, after := containersOf(e.Before...), containersOf(e.After...)
	for _, c := range containers {
		if !isScaledToZero(c.doc) || c.id.replica > 0 {
			continue
		}
		for i, m := range c.mounts {
			at := slices.IndexFunc(e.LeftBehind, func(l LeftBehind) bool { return l.Workload == c.id.workload && l.Path == m.Path && l.Data != "" })
			isUnchanged := slices.ContainsFunc(after, func(next container) bool { return next.id == c.id && next.dataAt(m.Path) == m.Location })
			if at >= 0 && isUnchanged {
				c.mounts[i].Location = e.LeftBehind[at].Data
			}
		}
	}
	return containers
}

// hadData reports whether a move concerns any data, given the present contents. An empty directory does not prove
// the contrary: Redis writes its first file when it stops, and the owner may have moved the files already.
func (e change) hadData(m move, old contents) bool {
	switch {
	case e.snapshot.WaitsForData(m.from.id.workload):
		return false // it is a copy, and the data is its original's
	case m.isInner:
		return old == filledDir || old == nonDir
	case e.HasFailed && !e.snapshot.HasReadyPod(m.from.id.workload):
		return !e.NeverWorked && !old.isEmpty()
	default:
		return true
	}
}

// lossOf returns the loss that a move causes, or none.
func (s *volumeView) lossOf(ctx context.Context, e change, m move) ([]loss, error) {
	var losses []loss
	for _, to := range m.to {
		if !s.needsData(e, loss{from: m.from, to: to, path: m.path}) || isScaledToZero(to.doc) {
			return nil, nil
		}
		declared, err := s.checker.declaredVolumes(ctx, e, to)
		if err != nil {
			return nil, err
		}

		paths := filter(declared, func(volume string) bool {
			return poddata.Mount{Path: m.path}.Contains(volume) && m.from.mountAt(volume).Path == m.from.mountAt(m.path).Path
		})
		if !m.isInner {
			paths = slices.Insert(paths, 0, m.path)
		}
		i := slices.IndexFunc(paths, func(at string) bool {
			return s.startsWithout(ctx, e, loss{from: m.from, to: to, path: at}, slices.Contains(declared, at))
		})
		if i < 0 {
			return nil, nil
		}
		losses = []loss{{from: m.from, to: to, path: paths[i], isAmbiguous: len(m.to) > 1}}
	}
	return losses, nil
}

func isScaledToZero(d manifest.Document) bool { return rollout.ReplicasOf(d) == 0 }

// startsWithout reports whether a possible loss is certain.
func (s *volumeView) startsWithout(ctx context.Context, e change, l loss, isDeclared bool) bool {
	old, now := l.from.mountAt(l.path), l.to.mountAt(l.path)
	// The program certainly looks at a VOLUME, even if that is now only a part of the volume.
	isPart := isDeclared && now.Location != "" && now.Path != l.path && !now.PerPod && !old.PerPod
	if isPart && (old.Path == l.path || s.inspect(ctx, l.from.dataAt(l.path)) == filledDir) {
		old.Location, now.Location = l.from.dataAt(l.path), l.to.dataAt(l.path)
	}

	isAwaited := s.isAwaited(e, l.target())
	switch {
	case !isDataVolume(now):
		return isDeclared && !e.Restores
	case s.isSame(ctx, now.Location, old.Location), e.mayCopy(l):
		return false
	case e.isConfirmed(l.from) && s.isCopied(ctx, e, l):
		return false
	case isAwaited && !s.isCopiedByHand(ctx, e, l):
		return true
	case e.Restores && !isAwaited && !e.wasMovedFrom(l.target()):
		return s.inspectMount(ctx, now) == absent
	default:
		return s.inspectMount(ctx, now).isEmpty()
	}
}

// isDataVolume reports false for no mount, and for that of a ConfigMap, a Secret and the like.
func isDataVolume(m poddata.Mount) bool { return m.Location != "" || m.Writable }

// mayCopy reports whether the edit brings an init container or a Job that can read the old data and write the new volume.
func (e change) mayCopy(l loss) bool {
	target, before := l.to.mountAt(l.path), containersOf(e.Before...)
	return slices.ContainsFunc(containersOf(e.After...), func(c container) bool {
		fillsTarget := func(m poddata.Mount) bool {
			isSameVolume := c.id.workload == l.to.id.workload && m.Volume.Name == target.Volume.Name
			isSameData := target.Location != "" && m.Location != "" && m.Location.Overlaps(target.Location)
			return m.Writable && (m.Init || rollout.IsJob(c.id.workload)) && (isSameVolume || isSameData)
		}
		isNew := c.id != l.to.id && !slices.ContainsFunc(before, c.hasSameTask)
		return isNew && c.mountsPartOf(l.source()) && slices.ContainsFunc(c.mounts, fillsTarget)
	})
}

// declaredVolumes returns the clean VOLUME paths of the image that a container will run.
func (c *Checker) declaredVolumes(ctx context.Context, e change, of container) ([]string, error) {
	names := []string{of.image}
	for _, image := range rollout.ImagesOf(of.doc) {
		if image.Container.Name == of.id.name {
			names = e.NamesOf(image)
		}
	}

	var paths []string
	for _, name := range names {
		volumes, err := c.ImageVolumes(ctx, name)
		if err != nil {
			return nil, err
		}
		for _, volume := range volumes {
			paths = append(paths, path.Join("/", volume))
		}
	}
	return paths, nil
}

// describe returns the message for losses. It is reported at the workload of the first.
func (s *volumeView) describe(ctx context.Context, e change, losses []loss) string {
	var facts []string
	for _, l := range losses {
		now := l.to.mountAt(l.path)
		effect := fmt.Sprintf("would start on the empty %s at %s", l.target(), l.path)
		switch {
		case !isDataVolume(now):
			effect = fmt.Sprintf("would have no volume at %s, which its image declares as a VOLUME", l.path)
		case now.Location == "":
			effect = fmt.Sprintf("would start on the temporary volume %q at %s", now.Volume.Name, l.path)
		case s.inspect(ctx, l.target()).isEmpty():
		case s.hasOutdatedCopy(ctx, e, l):
			effect = fmt.Sprintf("would start on the outdated copy in %s at %s", l.target(), l.path)
		default:
			effect = fmt.Sprintf("would start on %s at %s, whose files are not known to be a complete copy", l.target(), l.path)
		}

		source := fmt.Sprint("while its data is in ", l.source())
		if s.inspect(ctx, l.from.mountAt(l.path).Location) == absent {
			source = fmt.Sprintf("and its former %s no longer exists", l.source())
		} else if s.isVacated(ctx, e, l) {
			source = fmt.Sprintf("and its former %s has been emptied", l.source())
		}
		subject := "container " + l.to.id.name
		if l.to.id.workload != losses[0].to.id.workload {
			subject += " of " + l.to.id.workload.String()
		}
		if fact := fmt.Sprintf("%s %s, %s", subject, effect, source); !slices.Contains(facts, fact) { // replicas share their other volumes
			facts = append(facts, fact)
		}
	}
	return strings.Join(facts, "; ")
}
