package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// A trial lasts until the Jobs that its edits have started have completed. A Job's own limits decide whether it has
// failed, so the trial sets no deadline. A Job with ttlSecondsAfterFinished may end and be deleted between two
// observations. Only its events show the outcome then.

// jobCompleted is the reason of the event that the Job controller emits for a success.
const jobCompleted = "Completed"

// A JobRun is what a trial knows of the Job that an edit may have started.
type JobRun struct {
	// Earlier is the Job of the same name that had started before the edit. If it stays, the edit has started none.
	Earlier types.UID `json:"earlier,omitempty"`
	// Since is the time of the edit. Older events are those of another run.
	Since time.Time `json:"since,omitzero"`
	// Done is set once the Job has completed, or has turned out not to run.
	Done bool `json:"done,omitempty"`
	// Failure outlasts the Job, until the next run begins.
	Failure *Failure `json:"failure,omitempty"`
}

// watchJobs adds the Jobs that an edit may start: those that it writes, and the expired Jobs of charts, which an
// upgrade creates again. previous is the trial that t continues, or nil.
func (t *Trial) watchJobs(e Edit, previous *Trial, s *Snapshot) {
	written := e.Written()
	for _, d := range e.After {
		if !IsJob(d.Key) {
			continue
		}
		object := ObjectOf(d.Key)
		live, exists := s.Object(d.Key).(*batchv1.Job)
		isWritten := slices.ContainsFunc(written, func(c manifest.Edit) bool { return c.New.Key == d.Key })
		if !isWritten && (exists || !e.Rendered.Has(d.Key)) {
			continue
		}

		m := t.member(object, s.workloads[object])
		if isWatched := previous != nil && previous.find(object) != nil && !m.Job.Done; !isWatched {
			m.Job = JobRun{}
			if exists && !isSuspended(live) {
				m.Job.Earlier = live.UID
			}
		}
		m.Job.Since = s.now
		m.goneSince = time.Time{}
		if isWritten {
			m.Job.Failure = nil
		}
	}
}

// isSuspended reports whether a Job starts no pod until it is changed.
func isSuspended(job *batchv1.Job) bool {
	return ptr.Deref(job.Spec.Suspend, false) || ptr.Deref(job.Spec.Parallelism, 1) == 0
}

// openJobs returns the members whose Job is not known to have completed.
func (t *Trial) openJobs() []*Member {
	return slices.DeleteFunc(slices.Clone(t.Members), func(m *Member) bool { return t.NoWait || m.Object.Kind != kindJob || m.Job.Done })
}

// HasFailedJob reports whether a Job fails the trial.
func (t *Trial) HasFailedJob() bool {
	return slices.ContainsFunc(t.openJobs(), func(m *Member) bool { return m.Job.Failure != nil })
}

// readJobEvents adds the events of Jobs to a snapshot, if a Job of the trial is gone.
func (c *Cluster) readJobEvents(ctx context.Context, t *Trial, s *Snapshot) error {
	if s.jobEvents != nil || !slices.ContainsFunc(t.openJobs(), func(m *Member) bool { return s.workloads[m.Object] == nil }) {
		return nil
	}
	events, err := c.Client.CoreV1().Events("").List(ctx, metav1.ListOptions{FieldSelector: "involvedObject.kind=" + kindJob})
	if err != nil {
		return fmt.Errorf("list the events of Jobs: %w", err)
	}
	s.jobEvents = events.Items
	return nil
}

// observeJobs returns the Jobs that have yet to end, and the first failure or nil. Until the edit has been applied,
// the API may still have the Jobs from before it.
func (t *Trial) observeJobs(s *Snapshot, isApplied bool) (running []health.Object, failure *Failure) {
	for _, m := range t.openJobs() {
		w := s.workloads[m.Object]
		switch {
		case !isApplied:
			continue
		case w == nil:
			m.observeExpiredJob(s)
		case isSuspended(w.object.(*batchv1.Job)) && !w.finished:
			m.Job.Failure = nil
			continue
		default:
			m.observeJob(w, s)
		}

		if m.Job.Failure != nil {
			failure = cmp.Or(failure, m.Job.Failure)
			t.Ran = cmp.Or(t.Ran, m.Object.String()+mayHaveChangedData)
		} else if !m.Job.Done {
			running = append(running, m.Object)
		}
	}
	if isApplied && failure == nil && t.Failure != nil && t.Failure.Object.Kind == kindJob {
		t.Failure = nil // the Job runs again
	}
	return running, failure
}

// observeJob updates m.Job from a Job that exists.
func (m *Member) observeJob(w *workload, s *Snapshot) {
	job := w.object.(*batchv1.Job)
	m.goneSince = time.Time{}
	fail := func(message string) {
		failure := cmp.Or(s.taskOf(w, w.created).Failure, &Failure{})
		failure.Object = m.Object
		failure.Message = strings.TrimSuffix(message+": "+failure.Message, ": ")
		m.Job.Failure = failure
	}

	switch outcome := workloads.Outcome(job); {
	case job.UID == m.Job.Earlier, outcome != nil && outcome.Type == batchv1.JobComplete:
		m.Job = JobRun{Done: true}
	case outcome != nil:
		fail(jobFailed(outcome.Reason))
	case s.isJobStuck(w) && m.clocks.noteStuck(s.now):
		fail("the Job cannot start")
	case s.now.Sub(m.clocks.lastStuck) > flickerTime:
		m.Job.Failure = nil
	}
}

func jobFailed(reason string) string { return "the Job has failed (" + reason + ")" }

// isJobStuck reports whether a Job cannot start, and waits neither for the node, nor for a download, nor for the
// capacity of a pod that will end.
func (s *Snapshot) isJobStuck(w *workload) bool {
	willEnd := func(pod *v1.Pod) bool {
		return hasRunningContainer(pod) && (pod.Spec.RestartPolicy != v1.RestartPolicyAlways || isStopping(pod, s.now))
	}
	mayFitLater := s.symptomOf(w).state == unplaced && slices.ContainsFunc(s.pods, willEnd)
	return s.cannotStart(w) && !mayFitLater && !s.isNodeInTrouble() && !s.awaitsDownload(w)
}

// observeExpiredJob updates m.Job from the last event of a Job that is gone. The event may lag behind the deletion. If
// none follows, the Job had run before the edit, or the owner has deleted it.
func (m *Member) observeExpiredJob(s *Snapshot) {
	var last *v1.Event
	since := m.Job.Since
	for i, event := range s.jobEvents {
		job := health.Object{Kind: event.InvolvedObject.Kind, Namespace: objectref.Involved(&event).Namespace, Name: event.InvolvedObject.Name}
		isOutcome := event.Reason == jobCompleted || workloads.IsJobFailure(&event)
		if job == m.Object && isOutcome && event.LastTimestamp.After(since) {
			last, since = &s.jobEvents[i], event.LastTimestamp.Time
		}
	}

	switch {
	case last != nil && last.Reason == jobCompleted:
		m.Job = JobRun{Done: true}
	case m.Job.Failure != nil:
	case last != nil:
		m.Job.Failure = &Failure{Object: m.Object, Message: jobFailed(last.Reason)}
	case m.goneSince.IsZero():
		m.goneSince = s.now
	case s.now.Sub(m.goneSince) >= flickerTime:
		m.Job = JobRun{Done: true}
	}
}
