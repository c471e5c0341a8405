package datacheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// A MovePlan says what "holdfast start --move-data" would copy for an edit.
type MovePlan struct {
	Moves []control.Move
	// Writers are the workloads of other applications that may write one of the volumes. The command stops them too.
	Writers []manifest.Key
	// ImageData are the sources of Moves that a stop would erase.
	ImageData []ImageData
	// Err is why the command cannot copy the data, or nil.
	Err error

	// unstoppable are the Jobs and static pods that may write one of the volumes.
	unstoppable []manifest.Key
}

// errNoCopy is matched by a [MovePlan.Err] that no copy by hand would solve either.
var errNoCopy = errors.New("correct the edit")

// errMustStay is matched by a [MovePlan.Err] for a new place with data of its own, which any copy could overwrite.
var errMustStay = errors.New("they must stay")

// A foreignError says that a new place has files which only --overwrite replaces.
type foreignError struct {
	source, target poddata.Location
	names          []string
}

func (e *foreignError) Error() string {
	return fmt.Sprintf("%s has files that are not from %s, such as %s: to put all of its files into the trash, add --overwrite", e.target, e.source, quote(e.names))
}

// planMoves plans a copy for each finding that holds the edit, or would hold it after one more write.
func (s *volumeView) planMoves(ctx context.Context, e change, findings []finding) (p MovePlan) {
	all := filter(findings, func(f finding) bool { return f.outcome == held || (f.outcome == copied && f.target() != "") })
	var errForeign error
	for _, f := range all {
		if err := s.checkMovable(ctx, f, all); err != nil && !errors.Is(p.Err, errNoCopy) {
			p.Err = err
		}
		isPlanned := slices.ContainsFunc(p.Moves, func(m control.Move) bool { return m.To == f.target() })
		if isPlanned || slices.ContainsFunc(all, f.isPartOf) || f.target() == "" {
			continue
		}

		m := s.moveOf(e, f)
		p.Moves = append(p.Moves, m)
		p.ImageData = append(p.ImageData, filter(e.ImageData, func(d ImageData) bool { return poddata.HostPath(d.Dir) == m.From })...)
		if m.Done {
			continue
		}

		others := slices.Concat(s.writersAmong(e, e.Neighbors, m.From), s.writersAmong(e, e.Neighbors, m.To))
		p.Writers = append(p.Writers, others...)
		p.unstoppable = append(p.unstoppable, filter(slices.Concat(others, f.ownWriters), func(key manifest.Key) bool {
			return rollout.IsJob(key) || rollout.IsStaticPod(key)
		})...)
		// What a workload writes is its own data, even if the files look like an outdated copy.
		users := s.mountsOfPart(e, m.To, m.From)
		hasOwnData := len(f.foreign) > 0 || (f.outcome == held && slices.ContainsFunc(users, poddata.Mount.WritesData))
		switch {
		case f.next.isEmpty():
		case hasOwnData && len(users) > 0:
			p.Err = cmp.Or(p.Err, fmt.Errorf("a workload uses the files in %s, so %w", m.To, errMustStay))
		case len(f.foreign) > 0 && !e.Overwrite:
			errForeign = &foreignError{source: m.From, target: m.To, names: f.foreign}
		}
	}
	p.Err = cmp.Or(p.Err, errForeign)
	return p
}

// Check returns an error unless the command may stop the application and copy its data now.
func (p MovePlan) Check() error {
	switch {
	case p.Err != nil:
		return p.Err
	case len(p.Moves) == 0:
		return errors.New("its edit moves no data")
	case len(p.unstoppable) > 0:
		return fmt.Errorf("%s can write the same data: stop that first, or wait for its end", p.unstoppable[0])
	default:
		return nil
	}
}

// checkMovable returns an error unless the command can copy the data of one of all findings.
func (s *volumeView) checkMovable(ctx context.Context, f finding, all []finding) error {
	hasRival := slices.ContainsFunc(all, func(other finding) bool { return other.target() == f.target() && other.source() != f.source() })
	switch {
	case f.target() == "":
		return fmt.Errorf("container %s gets no lasting volume at %s: %w", f.subject().id.name, f.path, errNoCopy)
	case f.isVacated && (f.old.isEmpty() || len(f.foreign) > 0):
		return fmt.Errorf("%s no longer has the data: %w", f.source(), errNoCopy)
	case len(f.successors) > 1, hasRival:
		return fmt.Errorf("the node cannot tell which new volume is meant for %s", f.source())
	case !f.hasSameLayout():
		return fmt.Errorf("each pod has its own directory at %s", f.path)
	case f.old == unknown:
		return fmt.Errorf("the node cannot read %s", f.source())
	case f.next == unknown:
		return fmt.Errorf("the node cannot read %s", f.target())
	case f.old == singleFile, f.next == singleFile:
		return fmt.Errorf("%s is not a directory", f.path)
	case f.err != nil:
		return fmt.Errorf("the node cannot compare the files: %w", f.err)
	}

	if dir, isOnHost := s.real(ctx, f.source()).HostPath(); isOnHost {
		// Without the table, the command finds such a mount itself.
		mounts, _ := mounttable.Read(func(m *mountinfo.Info) (skip, stop bool) { return !fspath.Below(m.Mountpoint, dir), false })
		if len(mounts) > 0 {
			return fmt.Errorf("%s is another mount inside %s", mounts[0].Mountpoint, f.source())
		}
	}
	return nil
}

// isPartOf reports whether the copy for another finding includes the copy for f.
func (f finding) isPartOf(outer finding) bool {
	inner, isInside := strings.CutPrefix(string(f.source()), string(outer.source())+"/")
	return isInside && outer.target().Join(inner) == f.target()
}

func (s *volumeView) moveOf(e change, f finding) control.Move {
	m := control.Move{From: f.source(), To: f.target(), Done: f.outcome == copied && len(f.ownWriters) == 0}
	m.Replace = e.Overwrite || (f.isComparable() && !f.next.isEmpty() && len(f.foreign) == 0)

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

func claimKey(name types.NamespacedName) manifest.Key {
	return manifest.Key{Kind: "PersistentVolumeClaim", Namespace: name.Namespace, Name: name.Name}
}

// newClaimIn describes a claim as some documents define it, or returns nil.
func newClaimIn(docs []manifest.Document, name types.NamespacedName) *control.NewClaim {
	claim := claimsIn(docs)[name]
	if claim == nil {
		return nil
	}
	// A document brings its metadata when it is applied, and could not remove what another client has set.
	if _, isDocument := rollout.Find(docs, claimKey(name)); isDocument {
		return &control.NewClaim{Spec: claim.Spec}
	}
	return &control.NewClaim{Labels: claim.Labels, Annotations: claim.Annotations, Spec: claim.Spec}
}

// mountsOfPart returns the mounts of a volume or of a part of it before the edit, even those of stopped workloads. The
// part except does not count.
func (s *volumeView) mountsOfPart(e change, volume, except poddata.Location) []poddata.Mount {
	volume, except = s.dirs.Resolve(volume), s.dirs.Resolve(except)
	return filter(rollout.MountsOf(slices.Concat(e.Before, e.Neighbors)...), func(m poddata.Mount) bool {
		mounted := s.dirs.Resolve(m.Location)
		return m.Location != "" && volume.Contains(mounted) && (!volume.Contains(except) || !except.Contains(mounted))
	})
}
