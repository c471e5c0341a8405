package pleg

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// An urgency says how long the inspection for a stream event may wait for the end of a sync.
type urgency int

const (
	// preparatory is a new sandbox, or a container that has yet to start. Neither is news: the worker reports
	// its sandbox itself, and a status shows no container before its start.
	preparatory urgency = iota
	// containerStart is often the last change of a sync, which then ends a moment later.
	containerStart
	// urgent is any other change, such as an exit.
	urgent
)

// preparatoryFactor times Config.MaxDeferral bounds the deferral of a preparatory event.
const preparatoryFactor = 10

// isPreparing reports whether a relist shows only the results of preparatory events.
func isPreparing(pod *observed.Pod) bool {
	return !slices.ContainsFunc(pod.Sandboxes, func(s observed.Sandbox) bool { return s.State != observed.Running }) &&
		!slices.ContainsFunc(pod.Containers, func(c observed.Container) bool { return c.State != observed.Created })
}

// deferrals contains the pods that a worker is syncing. A sync changes its pod several times, but the
// result is needed only at the end, when the worker calls Trigger and one inspection covers all
// changes. A sync may take long, so each deferred event has a deadline.
type deferrals map[types.UID]*deferral

type deferral struct {
	began time.Time // the start of the sync
	due   time.Time // the earliest deadline of the deferred events; zero if there are none
}

// begin starts or renews a pod's deferral. Events that are already deferred retain their deadline.
func (q deferrals) begin(uid types.UID, now time.Time) {
	if q[uid] == nil {
		q[uid] = &deferral{}
	}
	q[uid].began = now
}

// end cancels a deferral because the pod is about to be inspected.
func (q deferrals) end(uid types.UID) { delete(q, uid) }

// absorb records a stream event and reports whether its inspection is deferred. limit is Config.MaxDeferral.
func (q deferrals) absorb(uid types.UID, u urgency, now time.Time, limit time.Duration) bool {
	p := q[uid]
	if p == nil {
		return false
	}
	var deadline time.Time
	switch u {
	case preparatory:
		deadline = now.Add(preparatoryFactor * limit)
	case containerStart:
		deadline = now.Add(limit)
	case urgent:
		deadline = p.began.Add(limit)
	}

	if !now.Before(deadline) {
		p.due = time.Time{} // this event's inspection covers the deferred ones
		return false
	}
	if p.due.IsZero() || deadline.Before(p.due) {
		p.due = deadline
	}
	return true
}

// pending reports whether the pod has a deferred inspection.
func (q deferrals) pending(uid types.UID) bool {
	p := q[uid]
	return p != nil && !p.due.IsZero()
}

// expire returns the pods whose deferred inspection is due. next is when the earliest remaining inspection
// is due, or zero.
func (q deferrals) expire(now time.Time) (due []types.UID, next time.Time) {
	for uid, p := range q {
		switch {
		case p.due.IsZero():
			// No event is deferred.
		case !p.due.After(now):
			due = append(due, uid)
			p.due = time.Time{}
		case next.IsZero() || p.due.Before(next):
			next = p.due
		}
	}
	return due, next
}
