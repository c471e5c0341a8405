package datacheck

import (
	"context"
	"path"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// An outcome is what one move means for its edit.
type outcome int

const (
	// unaffected means that the container keeps its files, or had none, or that the owner has given them up.
	unaffected outcome = iota
	// copied means that the new place has all files of the old one.
	copied
	// warned means that the files are left behind, but that the container may not need them.
	warned
	held
)

// A finding is the result of the rule for one move and one successor.
type finding struct {
	move
	// to is the successor. It is zero if the edit removes the container.
	to      container
	outcome outcome
	// old and next are what the two places contain.
	old, next contents
	// isVacated is set if the owner has moved files out of the old place.
	isVacated bool

	// These fields are set by compare.
	Comparison
	ownWriters, otherWriters []manifest.Key
}

// source returns the old place. Of a subPathExpr, that is the whole volume.
func (f finding) source() poddata.Location { return f.from.placeOf(f.path) }

// target is like source, for the new place. It is "" if the container gets no volume that outlives its pod.
func (f finding) target() poddata.Location { return f.to.placeOf(f.path) }

// hasSameLayout reports whether both places have the same subPathExpr, or neither has one.
func (f finding) hasSameLayout() bool {
	rest := func(c container) string {
		return strings.TrimPrefix(string(c.dataAt(f.path)), string(c.placeOf(f.path)))
	}
	return f.target() == "" || rest(f.from) == rest(f.to)
}

// evaluate applies the rule to a move. If a rename is ambiguous, one successor that has the files is enough.
func (s *volumeView) evaluate(ctx context.Context, e change, m move) (finding, error) {
	f := finding{move: m}
	switch {
	case !s.isBound(m.data()), e.snapshot.WaitsForData(m.from.id.workload): // The container has never had the files.
		return f, nil
	case len(m.successors) == 0:
		return s.decide(ctx, e, f, false), nil
	}

	for _, to := range m.successors {
		declared, err := s.checker.declaredVolumes(ctx, e, to)
		if err != nil {
			return f, err
		}
		f = s.decide(ctx, e, finding{move: m, to: to}, slices.Contains(declared, m.path))

		// The program certainly uses a VOLUME inside the old mount, even if the mount has moved.
		for _, volume := range declared {
			isInside := volume != m.path && m.from.mountAt(volume).Path == m.path
			if isInside && (f.outcome == unaffected || f.outcome == warned) {
				inner := finding{move: m, to: to}
				inner.path, inner.isInner = volume, true
				if inner = s.decide(ctx, e, inner, true); inner.outcome == held || inner.outcome == copied {
					f = inner
				}
			}
		}
		if f.outcome != held {
			break
		}
	}
	return f, nil
}

// decide is the rule. isDeclared is set if the path is a VOLUME of the new image.
func (s *volumeView) decide(ctx context.Context, e change, f finding, isDeclared bool) finding {
	now := f.to.mountAt(f.path)
	if s.keepsFiles(ctx, f, isDeclared) {
		return f
	}
	f.old, f.next = s.inspect(ctx, f.source()), s.inspectTarget(ctx, f)
	hasLostDisk := f.old.isEmpty() && s.missingDisk(f.source()) != nil
	wasMovedAway := !hasLostDisk && e.wasMovedAway(f)
	isWritten := f.from.mountAt(f.path).Writable || (now.Writable && f.target() != "")
	needsVolume := isDataVolume(now) || (isDeclared && !e.removesClaim(f.source()))
	f.isVacated = wasMovedAway && f.old == absent

	switch {
	case f.inImage && (f.old.isEmpty() || (now.Writable && f.target() == "")): // An emptyDir says that it is scratch.
	case f.inImage && f.target() == "":
		f.outcome = held
	case f.old == absent && !wasMovedAway && !hasLostDisk:
	case !isWritten:
		if !f.old.isEmpty() && f.target() != "" && f.next.isEmpty() && !isScaledToZero(f.to.doc) {
			f.outcome = held
		}
	case !f.inImage && (!needsVolume || f.next == unknown || isScaledToZero(f.to.doc)):
		f.outcome = warned
	case e.WithoutData:
	case hasLostDisk:
		f.outcome = held
	case wasMovedAway: // Nothing is left to compare.
		if f.next.isEmpty() {
			f.outcome, f.isVacated = held, true
		}
	default:
		f = s.compare(ctx, e, f)
		if f.outcome == held && e.MayBeUnrelated && len(f.foreign) > 0 && !f.inImage { // The new application has its own data.
			f.outcome = warned
		}
		f.isVacated = f.outcome == held && !f.isInner && s.countEntries(ctx, f.source()) < e.Table[f.source()].Entries
	}

	if f.outcome == held && e.WithoutData {
		f.outcome = unaffected
	}
	return f
}

// keepsFiles reports whether the successor has the same files. Another path will do, as after a corrected mountPath,
// unless the program still uses the old path: as a VOLUME of its image, or as the mount point of another volume.
func (s *volumeView) keepsFiles(ctx context.Context, f finding, isDeclared bool) bool {
	if s.isSame(ctx, f.to.dataAt(f.path), f.data()) {
		return true
	}
	if now := f.to.mountAt(f.path); isDeclared || (!f.isInner && now.Path == f.path && isDataVolume(now)) {
		return false
	}
	return slices.ContainsFunc(f.to.mounts, func(m poddata.Mount) bool {
		if m.Location == "" {
			return false
		}
		inside, _ := s.relative(ctx, f.data(), m.Location)
		return s.isSame(ctx, f.to.dataAt(path.Join(m.Path, inside)), f.data())
	})
}

// inspectTarget is inspect for the new place. Each pod gets a new emptyDir, ephemeral volume or VOLUME.
func (s *volumeView) inspectTarget(ctx context.Context, f finding) contents {
	claim, _, isClaim := f.target().Claim()
	volume := f.to.mountAt(f.path).Volume
	switch {
	case isClaim && s.claims[claim] == nil && rollout.IsStaticPod(f.to.id.workload): // Its file may define the claim too.
		return absent
	case f.target() != "":
		return s.inspect(ctx, f.target())
	case volume != nil && volume.Ephemeral != nil && !startsEmpty(volume.Ephemeral.VolumeClaimTemplate.ObjectMeta, volume.Ephemeral.VolumeClaimTemplate.Spec):
		return unknown
	default:
		return emptyDir
	}
}

// isDataVolume reports false for no mount, and for that of a ConfigMap, a Secret and the like.
func isDataVolume(m poddata.Mount) bool { return m.Location != "" || m.Writable }

// wasMovedAway reports whether an old place that is empty has had files. A running pod keeps its directory when that
// is renamed.
func (e change) wasMovedAway(f finding) bool {
	workload := f.from.id.workload
	wasRenamed := f.old == absent && (e.snapshot.HasReadyPod(workload) || rollout.IsStaticPod(workload))
	return !f.isInner && !f.inImage && f.old.isEmpty() && (wasRenamed || e.Table[f.source()].IsWatched())
}

// removesClaim reports whether the owner has deleted the document of a location's claim. A chart omits its claim
// after a typo in its values too, so that says nothing.
func (e change) removesClaim(l poddata.Location) bool {
	name, _, _ := l.Claim()
	_, isRemoved := rollout.Find(e.Removed(), claimKey(name))
	return isRemoved && len(e.Rendered) == 0
}

func isScaledToZero(d manifest.Document) bool { return rollout.ReplicasOf(d) == 0 }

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
