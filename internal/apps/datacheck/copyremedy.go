package datacheck

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/copycmd"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// editRemedy begins the remedy of every loss. An undo does not help if the data has left its old volume.
func (r Result) editRemedy() shellword.Remedy {
	if r.Vacated {
		return "correct the edit so that it names the data's new location"
	}
	return "undo or correct the edit"
}

// WithoutCopy returns Problems without their commands, for an edit that other problems hold too. The stop would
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

// copyRemedy continues a remedy with the steps that move all data of an edit within one stop. It has no commands
// unless they release the edit: the start would otherwise run the old revision, whose writes the copies would lack.
// Nor has it any that would copy what another application writes, or replace the files of another workload,
// or follow a container's symlink.
func (s *volumeView) copyRemedy(ctx context.Context, e change, snapshot *rollout.Snapshot, losses []loss, switched []move) shellword.Remedy {
	stop, start := shellword.Command("holdfast stop", e.Application), shellword.Command("holdfast start", e.Application)
	commands, isKnown := []shellword.Line{stop}, true
	writers, users, links := sets.New[string](), sets.New[string](), sets.New[string]()
	var note string
	copies, others := s.earlierCopies(ctx, e, snapshot, switched)
	losses = slices.Concat(losses, copies)
	for _, l := range losses {
		if l.target() == "" || s.isVacated(ctx, e, l) {
			return ""
		}
		writers.Insert(s.otherWriters(e, snapshot, l)...)
		if !s.inspect(ctx, l.target()).isEmpty() {
			users.Insert(s.usersOf(e, l.target())...)
			note = " (that sets the files in the new volume aside; to keep them, finish your own copy between the stop and the start)"
		}

		exposed := s.exposedPaths(e, l)
		found, err := s.linksAmong(ctx, exposed)
		links.Insert(found...)

		next := s.copyCommands(ctx, l.source(), l.target(), exposed)
		isKnown = isKnown && err == nil && len(next) > 0 && l.isCertain(losses)
		commands = append(commands, filter(next, func(command shellword.Line) bool { return !slices.Contains(commands, command) })...)
	}

	list := func(names sets.Set[string]) string { return strings.Join(sets.List(names), " and ") }
	if isKnown && len(writers)+len(users)+len(links) == 0 {
		var quoted []shellword.Remedy
		for _, command := range commands {
			quoted = append(quoted, shellword.Remedyf("%q", command))
		}
		steps := "; or, to copy the data, run " + shellword.JoinRemedies(quoted, ", ")
		if ownCopies := s.ownCopies(ctx, others); ownCopies != "" {
			return shellword.Remedyf("%s%s, then %s, and only then run %q", steps, note, ownCopies, start)
		}
		return shellword.Remedyf("%s, %q%s", steps, start, note)
	}

	remedy := shellword.Remedyf("; or copy all of the data between %q and %q", stop, start)
	if len(writers) > 0 {
		remedy += shellword.Remedyf(", and stop %s for that time too, because the data is shared", list(writers))
	}
	if len(links) > 0 {
		remedy += shellword.Remedyf(", but do not follow %s, because a container may have created that symlink", list(links))
	}
	if len(users) > 0 {
		remedy += shellword.Remedyf(" (the files in the new volume are used by %s: add to them, and do not replace them)", list(users))
	}
	if ownCopies := s.ownCopies(ctx, switched); ownCopies != "" {
		remedy += shellword.Remedyf("; before the start, also %s", ownCopies)
	}
	return remedy
}

// earlierCopies returns the moves to a volume that looks like a copy from before the edit, and that commands can
// replace. They hold no edit, but the remedy must repeat them, because the old pod writes until the stop.
func (s *volumeView) earlierCopies(ctx context.Context, e change, snapshot *rollout.Snapshot, switched []move) (copies []loss, others []move) {
	for _, m := range switched {
		if len(m.to) == 1 {
			l := loss{from: m.from, to: m.to[0], path: m.path}
			isExclusive := len(s.otherWriters(e, snapshot, l))+len(s.usersOf(e, l.target())) == 0
			if l.to.hasSameImage(l.from) && isExclusive && !e.mayCopy(l) && s.compare(ctx, l.source(), l.target(), sharesFile) {
				copies = append(copies, l)
				continue
			}
		}
		others = append(others, m)
	}
	return copies, others
}

// ownCopies returns the step for the moves whose new volume is not empty, or "". Its files may be other data, so the
// step has no command.
func (s *volumeView) ownCopies(ctx context.Context, switched []move) string {
	copies := sets.New[string]()
	for _, m := range switched {
		for _, to := range m.to {
			if target := to.dataAt(m.path); target != "" && !s.inspect(ctx, target).isEmpty() {
				copies.Insert(fmt.Sprintf("%s if it is a copy of %s", target, m.data()))
			}
		}
	}
	if len(copies) == 0 {
		return ""
	}
	return "update " + strings.Join(sets.List(copies), ", and ") + " (or else the application loses all that it has written since that copy)"
}

// otherWriters names the workloads that may write either volume of a loss although the application is stopped.
func (s *volumeView) otherWriters(e change, snapshot *rollout.Snapshot, l loss) []string {
	mayRun := func(d manifest.Document) bool { return d.Key.Kind == "Pod" || snapshot.MayWrite(d.Key) }
	return mountedBy(filter(e.Others, mayRun), func(m poddata.Mount) bool {
		return m.WritesData() && (s.dirs.Overlap(m.Location, l.source()) || s.dirs.Overlap(m.Location, l.target()))
	})
}

// usersOf names the workloads that mount a volume or a part of it before the edit, even if they are stopped.
func (s *volumeView) usersOf(e change, volume poddata.Location) []string {
	return mountedBy(slices.Concat(e.Before, e.Others), func(m poddata.Mount) bool {
		return m.Location != "" && s.dirs.Resolve(volume).Contains(s.dirs.Resolve(m.Location))
	})
}

// mountedBy names the workloads that have a matching mount.
func mountedBy(docs []manifest.Document, matches func(poddata.Mount) bool) []string {
	var names []string
	for _, d := range docs {
		if slices.ContainsFunc(rollout.MountsOf(d), matches) {
			names = append(names, d.Key.String())
		}
	}
	return names
}

// isCertain reports whether the target of a loss is meant for its source. The owner copies data on the strength of
// the remedy, so that must not guess.
func (l loss) isCertain(all []loss) bool {
	hasRival := slices.ContainsFunc(all, func(other loss) bool { return other.target() == l.target() && other.source() != l.source() })
	return !l.isAmbiguous && !hasRival && !l.to.mountAt(l.path).PerPod
}

// copyCommands returns the commands that make one location an exact copy of another, or none. An earlier copy is
// set aside, because it may have files that the program has deleted since, such as a journal that it would replay.
// exposed is the result of [volumeView.exposedPaths].
func (s *volumeView) copyCommands(ctx context.Context, from, to poddata.Location, exposed []string) []shellword.Line {
	source, hasSource := s.dirs.Resolve(from).HostPath()
	target, hasTarget := s.dirs.Resolve(to).HostPath()
	oldClaim, oldPart, isFromClaim := from.Claim()
	newClaim, newPart, isToClaim := to.Claim()

	old := s.inspect(ctx, from)
	isStale := !s.inspect(ctx, to).isEmpty() && old != emptyDir // otherwise the owner has moved the files there
	overwritesClaim := isStale && isToClaim && (newPart == "" || !hasTarget)

	load := shellword.Command("holdfast volume import", newClaim.String())
	if overwritesClaim {
		load = load.Flag("--overwrite") // which moves the earlier copy to the trash
	}

	var command shellword.Line
	switch {
	case old == absent:
		return nil
	case hasSource && hasTarget && !overwritesClaim:
		return unlessLinks(exposed, copyOnHost(source, target, old, isStale)...)
	case !isToClaim, hasTarget && !overwritesClaim:
		return nil
	case isFromClaim && oldPart == newPart:
		command = shellword.Command("holdfast volume export", oldClaim.String()).Pipe(load)
	case hasSource && newPart == "":
		command = copycmd.Copy{From: source, Reader: load}.Command()
	default:
		return nil
	}
	return append(s.createClaim(ctx, newClaim), unlessLinks(exposed, command)...)
}

// partialSuffix names the directory for the files of an earlier copy.
const partialSuffix = ".partial"

func copyOnHost(source, target string, old contents, isStale bool) []shellword.Line {
	mkdir := shellword.Command("mkdir").Flag("-p")
	if old == nonDir {
		return []shellword.Line{mkdir.Arg(path.Dir(target)), copycmd.Copy{From: source, As: target, Backup: isStale}.Command()}
	}

	prepare, dirCopy := mkdir.Arg(target), copycmd.Copy{From: source, Into: target}
	if isStale { // the directory itself may be a mount point
		entries := shellword.Command("find", target+"/").Flag("-mindepth 1 -maxdepth 1 -not -name lost+found")
		prepare = mkdir.Arg(target + partialSuffix).And(entries.Flag("-exec mv --backup=numbered -t", target+partialSuffix).Flag("{} +"))
		dirCopy.Omit = []string{target + partialSuffix}
	}
	return []shellword.Line{prepare, dirCopy.Command()}
}

// createClaim returns the commands that create a new claim ahead of its edit, with the fields that cannot change later.
func (s *volumeView) createClaim(ctx context.Context, name types.NamespacedName) []shellword.Line {
	if s.live[name] != nil {
		return nil
	}
	var commands []shellword.Line
	if _, err := s.checker.Cluster.Client.CoreV1().Namespaces().Get(ctx, name.Namespace, metav1.GetOptions{}); apierrors.IsNotFound(err) {
		commands = append(commands, shellword.Command("holdfast kubectl create namespace", name.Namespace))
	}

	spec := s.claims[name].Spec
	fields := fmt.Sprintf("accessModes: %s, resources: {requests: {storage: %s}}",
		strings.ReplaceAll(fmt.Sprint(spec.AccessModes), " ", ", "), spec.Resources.Requests.Storage())
	if spec.StorageClassName != nil {
		fields += ", storageClassName: " + cmp.Or(*spec.StorageClassName, "''")
	}
	if ptr.Deref(spec.VolumeMode, "") == v1.PersistentVolumeBlock {
		fields += ", volumeMode: Block"
	}
	claim := fmt.Sprintf("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s, namespace: %s}, spec: {%s}}", name.Name, name.Namespace, fields)
	return append(commands, shellword.Command("echo", claim).Pipe(shellword.Command("holdfast kubectl create").Flag("-f -")))
}
