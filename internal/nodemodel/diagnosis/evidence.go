package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
)

// Evidence is what is known about pods beyond their status. The zero value knows nothing.
type Evidence struct {
	// HasJournal is set for a standalone node, whose Exits say who has ended each failed run.
	HasJournal bool
	Exits      []journal.Exit
	Warnings   Warnings
}

// An Ending says how one run of a container has ended.
type Ending struct {
	// By is [journal.Itself] unless something else is known to have ended the run.
	By journal.Ender
	// Cause is a line such as "container web ran out of memory". It never quotes the container's output.
	Cause string
	// Interrupted means that the journal knows of no failure, as after a reboot.
	Interrupted bool
	// Count is the run's number in a series of failures, or 0 if that is unknown.
	Count int
}

// Ending returns how a run of one of a pod's containers has ended.
func (e Evidence) Ending(pod *v1.Pod, container string, run *v1.ContainerStateTerminated) Ending {
	record := e.recordOf(run)
	// The runtime's reason can be left from an earlier kill, so it counts only without a record.
	seemsOutOfMemory := record.EndedBy == "" && run.Reason == reason.OOMKilled && (run.ExitCode != 0 || !e.HasJournal)

	end := Ending{Interrupted: e.HasJournal && !record.Failed(), Count: record.Count}
	subject := "container " + container
	switch {
	case record.EndedBy == journal.Kernel, seemsOutOfMemory:
		end.By, end.Cause = journal.Kernel, subject+" ran out of memory"
	case NeverStarted(run):
		end.By, end.Cause = journal.Runtime, StartCause(run.Message)+": "+subject+" cannot start"
	case record.Failed() && !record.EndedBy.NamesExitCode():
		end.By, end.Cause = record.EndedBy, subject+" "+record.Cause
	case !e.HasJournal && e.failedLiveness(pod, run):
		end.By, end.Cause = journal.LivenessProbe, subject+" was killed because its liveness probe failed"
	default:
		end.By, end.Cause = journal.Itself, fmt.Sprintf("%s exited with code %d", subject, run.ExitCode)
	}
	return end
}

// recordOf returns the journal's record of a run, or zero.
func (e Evidence) recordOf(run *v1.ContainerStateTerminated) journal.Exit {
	_, id, _ := strings.Cut(run.ContainerID, "://")
	if i := slices.IndexFunc(e.Exits, func(x journal.Exit) bool { return x.ContainerID == id }); i >= 0 {
		return e.Exits[i]
	}
	return journal.Exit{}
}

// failedLiveness reports whether a liveness probe has failed since the start of a run. A cluster has no better evidence.
func (e Evidence) failedLiveness(pod *v1.Pod, run *v1.ContainerStateTerminated) bool {
	return slices.ContainsFunc(e.Warnings[Subject(pod)], func(event *v1.Event) bool {
		isLivenessFailure := event.Reason == reason.Unhealthy && reason.ProbeIn(event.Message) == reason.LivenessProbe
		return isLivenessFailure && !LastSeen(event).Before(run.StartedAt.Time)
	})
}

// Warnings are the warning events about each object, newest first.
type Warnings map[objectref.ID][]*v1.Event

// NewWarnings indexes warning events.
func NewWarnings(events []*v1.Event) Warnings {
	w := Warnings{}
	for _, event := range events {
		involved := objectref.Involved(event)
		w[involved] = append(w[involved], event)
	}
	for _, events := range w {
		slices.SortStableFunc(events, func(a, b *v1.Event) int { return LastSeen(b).Compare(LastSeen(a)) })
	}
	return w
}

// Last returns an object's newest warning that has one of the reasons. It returns nil if there was none since a time.
func (w Warnings) Last(object objectref.ID, since time.Time, reasons ...string) *v1.Event {
	for _, event := range w[object] {
		if slices.Contains(reasons, event.Reason) && !LastSeen(event).Before(since) {
			return event
		}
	}
	return nil
}

// LastSeen returns when an event last occurred.
func LastSeen(e *v1.Event) time.Time {
	if e.Series != nil {
		return e.Series.LastObservedTime.Time
	}
	return cmp.Or(e.LastTimestamp.Time, e.EventTime.Time)
}

// Subject returns the ID that a pod's events refer to. The events of a mirror pod have the static pod's UID.
func Subject(pod *v1.Pod) objectref.ID {
	return objectref.Resolve(pod, cmp.Or(types.UID(pod.Annotations[staticpod.MirrorAnnotation]), pod.UID))
}
