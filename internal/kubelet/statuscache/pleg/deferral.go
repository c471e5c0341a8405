package pleg

import (
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// deferrals contains the pods that a worker is syncing. A sync changes its pod several times, but the
// result is needed only at the end, when the worker calls Trigger and one inspection covers all
// changes. A sync may take long, so each deferral has a deadline.
type deferrals map[types.UID]*deferral

type deferral struct {
	until   time.Time
	pending bool // a stream event arrived during the deferral
}

// begin starts or extends a pod's deferral.
func (q deferrals) begin(uid types.UID, until time.Time) {
	if p := q[uid]; p != nil {
		p.until = until
		return
	}
	q[uid] = &deferral{until: until}
}

// end cancels a deferral because the pod is about to be inspected.
func (q deferrals) end(uid types.UID) { delete(q, uid) }

// absorb records a stream event and reports whether its inspection is deferred.
func (q deferrals) absorb(uid types.UID, now time.Time) bool {
	p := q[uid]
	if p == nil || !now.Before(p.until) {
		return false
	}
	p.pending = true
	return true
}

// pending reports whether the pod has a deferred inspection.
func (q deferrals) pending(uid types.UID) bool {
	p := q[uid]
	return p != nil && p.pending
}

// expire removes the expired deferrals and returns their pods that need an inspection. next is the earliest
// deadline of the remaining deferrals that have a pending inspection, or zero.
func (q deferrals) expire(now time.Time) (due []types.UID, next time.Time) {
	for uid, p := range q {
		if p.until.After(now) {
			if p.pending && (next.IsZero() || p.until.Before(next)) {
				next = p.until
			}
			continue
		}
		if p.pending {
			due = append(due, uid)
		}
		delete(q, uid)
	}
	return due, next
}
