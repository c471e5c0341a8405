package datacheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// problemOf returns the hold for some losses. It is reported at the workload of the first.
func (s *volumeView) problemOf(ctx context.Context, e change, losses []finding, found Result) manifest.Problem {
	at := losses[0].subject()
	var facts []string
	for _, f := range losses {
		subject := "container " + f.subject().id.name
		if workload := f.subject().id.workload; workload != at.id.workload {
			subject += " of " + workload.String()
		}
		if fact := subject + " " + s.describe(ctx, f); !slices.Contains(facts, fact) { // Replicas share their other volumes.
			facts = append(facts, fact)
		}
	}

	var stopAll shellword.Remedy
	if slices.ContainsFunc(losses, func(f finding) bool { return len(f.otherWriters) > 0 && !f.next.isEmpty() && len(f.missing) == 0 }) {
		stopAll = "; or, if the copy is complete, stop all applications that write the data, and then start them"
	}
	remedy := found.editRemedy() + found.Move.remedy(e.Application) + stopAll + "; " + WithoutDataRemedy(e.Application)
	if slices.ContainsFunc(losses, func(f finding) bool { return f.inImage }) {
		remedy += ", which erases the files in the VOLUME"
	}
	isErased := func(f finding) bool { return f.inImage && f.target() == "" }
	lacksDisk := func(f finding) bool { return f.old.isEmpty() && s.missingDisk(f.source()) != nil }
	switch {
	case rollout.IsStaticPod(at.id.workload):
		remedy = staticPodRemedy(losses)
	case slices.ContainsFunc(losses, isErased):
		remedy = ImageDataRemedy(e.Application, filter(losses, isErased)[0].path)
	case len(found.Move.ImageData) > 0 && found.Move.Err != nil && !errors.As(found.Move.Err, new(*foreignError)):
		remedy = shellword.Remedyf("correct the edit, because %s; or copy %s yourself, and then run %q",
			found.Move.Err.Error(), found.Move.ImageData[0].Dir, shellword.Command("holdfast start", e.Application).Flag("--without-data"))
	case errors.Is(found.Move.Err, errMustStay):
		remedy = found.editRemedy() + shellword.Remedyf("; %s; to use them all the same, run %q, merge the files that differ by hand, and then run %q",
			found.Move.Err.Error(), shellword.Command("holdfast stop", e.Application), shellword.Command("holdfast start", e.Application).Flag("--without-data"))
	case slices.ContainsFunc(losses, lacksDisk):
		remedy = "mount the disk; " + WithoutDataRemedy(e.Application)
	}
	return at.doc.Problem(manifest.ReasonNotApplied, "", strings.Join(facts, "; "), remedy)
}

// subject returns the container that a message names.
func (f finding) subject() container {
	if len(f.successors) == 0 {
		return f.from
	}
	return f.to
}

// describe returns what would happen to the container of a loss.
func (s *volumeView) describe(ctx context.Context, f finding) string {
	now := f.to.mountAt(f.path)
	effect := fmt.Sprintf("would start on %s at %s", f.target(), f.path)
	switch {
	case f.inImage && f.target() == "":
		return fmt.Sprintf("would lose its files in %s, which are in a VOLUME of its image", f.path)
	case !isDataVolume(now):
		effect = fmt.Sprintf("would have no volume at %s, which its image declares as a VOLUME", f.path)
	case f.target() == "":
		effect = fmt.Sprintf("would start on the temporary volume %q at %s", now.Volume.Name, f.path)
	case f.next.isEmpty():
		effect = fmt.Sprintf("would start on the empty %s at %s", f.target(), f.path)
	case len(f.missing) > 0:
		effect += ", where the last comparison found " + quote(f.missing) + " missing or different"
	case f.err != nil:
		effect += fmt.Sprintf(", whose comparison has failed (%v)", f.err)
	case !f.isComparable() || f.old.isEmpty():
		effect += ", whose files the node cannot compare"
	default:
		effect += ", which is compared only while no pod can write"
	}

	switch {
	case f.inImage:
		return effect + ", while its data is in a VOLUME of its image"
	case f.old.isEmpty() && s.missingDisk(f.source()) != nil:
		return fmt.Sprintf("%s, while its data is in %s, whose disk is missing", effect, f.source())
	case f.old == absent:
		return fmt.Sprintf("%s, and its former %s no longer exists", effect, f.source())
	case f.isVacated && s.inspect(ctx, f.source()).isEmpty():
		return fmt.Sprintf("%s, and its former %s has been emptied", effect, f.source())
	case f.isVacated:
		return fmt.Sprintf("%s, and only some of its files are left in %s", effect, f.source())
	case len(f.otherWriters) > 0:
		return fmt.Sprintf("%s, while its data is in %s, which %s can write too", effect, f.source(), f.otherWriters[0])
	default:
		return fmt.Sprintf("%s, while its data is in %s", effect, f.source())
	}
}

// quote lists names that a pod has chosen.
func quote(names []string) string {
	var quoted []string
	for _, name := range names {
		quoted = append(quoted, strconv.Quote(shorten(name)))
	}
	return strings.Join(quoted, ", ")
}

func shorten(name string) string {
	const maxLength = 100
	if len(name) > maxLength {
		return "..." + name[len(name)-maxLength:]
	}
	return name
}

// MoveCommand returns the command that copies an application's data for its edit.
func MoveCommand(application string) shellword.Line {
	return shellword.Command("holdfast start", application).Flag("--move-data")
}

// remedy continues the remedy of a loss with the way to move the data, if there is one.
func (p MovePlan) remedy(application string) shellword.Remedy {
	overwrite, needsOverwrite := errors.AsType[*foreignError](p.Err)
	var first shellword.Remedy
	if len(p.unstoppable) > 0 {
		first = shellword.Remedyf("first stop %s or wait for its end, and ", p.unstoppable[0])
	}

	switch {
	case errors.Is(p.Err, errNoCopy):
		return ""
	case needsOverwrite:
		return shellword.Remedyf("; or, to move the data, %srun %q, which puts the present files of %s into the trash, such as %q",
			first, MoveCommand(application).Flag("--overwrite"), overwrite.target, shorten(overwrite.names[0]))
	case p.Err != nil:
		return shellword.Remedyf("; or %scopy all of the data yourself between %q and %q, because %s",
			first, shellword.Command("holdfast stop", application), shellword.Command("holdfast start", application), p.Err.Error())
	default:
		return shellword.Remedyf("; or, to move the data, %srun %q", first, MoveCommand(application))
	}
}

// editRemedy begins the remedy of every loss. An undo does not help if the data has left its old volume.
func (r Result) editRemedy() shellword.Remedy {
	if r.Vacated {
		return "correct the edit so that it names the data's new location, and move all files there"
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

// ImageDataRemedy is the remedy for an application's data in a VOLUME of an image.
func ImageDataRemedy(application, path string) shellword.Remedy {
	return shellword.Remedyf("to keep the files, mount a claim at %s and run %q; if they are scratch, mount an emptyDir there", path, MoveCommand(application))
}

// staticPodRemedy is for a pod that no command stops.
func staticPodRemedy(losses []finding) shellword.Remedy {
	const giveUp = "; or, to start without the data, give the pod the annotation " + rollout.WithoutDataAnnotation + " with a new value"
	if i := slices.IndexFunc(losses, func(f finding) bool { return f.inImage }); i >= 0 {
		dir, _ := losses[i].source().HostPath()
		return shellword.Remedyf("the previous version stays active; the files are in %s; if they are scratch, mount an emptyDir at %s", dir, losses[i].path) + giveUp
	}
	return "the previous version stays active; undo or correct the edit; " +
		"or, to move the data, take the pod out of its file, copy the data when the pod is gone, and put the pod back" + giveUp
}
