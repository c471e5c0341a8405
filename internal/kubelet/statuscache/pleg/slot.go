package pleg

import (
	"context"
	"errors"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// Backoff after a failed inspection. An event or Trigger cuts it short.
const (
	minRetry = time.Second
	maxRetry = 10 * time.Second
)

// A record contains the state of each sandbox and container of a pod. It is a slice rather than a map
// because a pod has few, and their order rarely changes.
type record []recorded

type recorded struct {
	id    string
	state observed.State
}

func recordOf(p *observed.Pod) record {
	r := make(record, 0, len(p.Sandboxes)+len(p.Containers))
	for i := range p.Sandboxes {
		r = append(r, recorded{p.Sandboxes[i].ID, p.Sandboxes[i].State})
	}
	for i := range p.Containers {
		r = append(r, recorded{p.Containers[i].ID, p.Containers[i].State})
	}
	return r
}

// matches reports whether r equals p's record in any order. It does not allocate, because a relist
// calls it for every pod.
func (r record) matches(p *observed.Pod) bool {
	if len(r) != len(p.Sandboxes)+len(p.Containers) {
		return false
	}
	for i := range p.Sandboxes {
		if !r.has(i, p.Sandboxes[i].ID, p.Sandboxes[i].State) {
			return false
		}
	}
	for i := range p.Containers {
		if !r.has(len(p.Sandboxes)+i, p.Containers[i].ID, p.Containers[i].State) {
			return false
		}
	}
	return true
}

// has reports whether r contains id in that state. place is its likely index.
func (r record) has(place int, id string, state observed.State) bool {
	if r[place].id == id {
		return r[place].state == state
	}
	return slices.Contains(r, recorded{id, state})
}

// podOf converts an inspection to the form that a relist returns.
func podOf(s *observed.Status) observed.Pod {
	p := observed.Pod{
		UID: s.UID, Name: s.Name, Namespace: s.Namespace,
		Sandboxes: make([]observed.Sandbox, 0, len(s.Sandboxes)), Containers: make([]observed.Container, 0, len(s.Containers)),
	}
	for _, box := range s.Sandboxes {
		state := observed.Exited
		if box.GetState() == runtimeapi.PodSandboxState_SANDBOX_READY {
			state = observed.Running
		}
		p.Sandboxes = append(p.Sandboxes, observed.Sandbox{
			ID:        box.GetId(),
			Attempt:   box.GetMetadata().GetAttempt(),
			State:     state,
			CreatedAt: time.Unix(0, box.GetCreatedAt()),
		})
	}

	for i := range s.Containers {
		c := &s.Containers[i]
		p.Containers = append(p.Containers, observed.Container{
			ID:        c.ID,
			Name:      c.Name,
			SandboxID: c.SandboxID,
			Attempt:   uint32(max(0, c.RestartCount)),
			State:     c.State,
			CreatedAt: c.CreatedAt,
		})
	}
	return p
}

// A slot is the inspection state of one pod.
//
//	       mark                    take
//	idle ────────► due (queued) ────────► busy
//	 ▲              ▲                      │ complete
//	 │              └─ marked while busy ──┤
//	 └─────────────────────────────────────┘
//
// After a failure the slot is marked again at its retry time. It is dropped when its pod no longer
// exists in the runtime.
type slot struct {
	uid         types.UID
	lastListed  int       // number of the last relist that showed the pod
	inspected   record    // the result of the last successful inspection; nil if none
	inspectedAt time.Time // start of that inspection

	due   bool // the slot is queued for an inspection
	busy  bool // an inspection is in progress
	again bool // the slot was marked while it was busy

	// foundByList is set when a relist finds a change that no stream event has reported.
	foundByList bool
	// eventOverdue is set when an inspection confirms that change. The stream event counts as missed
	// unless it arrives before the next relist ends.
	eventOverdue bool
	// notified is set once an event for the pod has been queued for the receiver of Generator.Events.
	notified bool

	failures int       // consecutive failed inspections
	failedAt time.Time // start of the first of them
	retryAt  time.Time
	suspect  bool // the last inspection timed out
}

// sawStreamEvent records that the event stream reported the pod.
func (p *slot) sawStreamEvent() {
	p.foundByList = false
	p.eventOverdue = false
}

// slots contains all slots and the two queues of due slots. A slot is a suspect if its last inspection
// timed out. Suspects have their own queue and a lower limit, so that they do not delay other pods.
// slots starts no goroutines and is not safe for concurrent use.
type slots struct {
	byUID   map[types.UID]*slot
	failing map[types.UID]*slot // the slots whose last inspection failed

	queue, suspects         []*slot // the due slots, in order
	limit, suspectLimit     int     // maximum number of busy slots
	running, suspectRunning int     // current number of busy slots
}

func newSlots(limit int) *slots {
	return &slots{
		byUID:        map[types.UID]*slot{},
		failing:      map[types.UID]*slot{},
		limit:        limit,
		suspectLimit: max(1, limit/4),
	}
}

// get returns the pod's slot, creating it if necessary.
func (s *slots) get(uid types.UID) *slot {
	if s.byUID[uid] == nil {
		s.byUID[uid] = &slot{uid: uid}
	}
	return s.byUID[uid]
}

// mark makes a slot due.
func (s *slots) mark(p *slot) {
	switch {
	case p.busy:
		p.again = true
	case p.due:
	case p.suspect:
		p.due = true
		s.suspects = append(s.suspects, p)
	default:
		p.due = true
		s.queue = append(s.queue, p)
	}
}

// retry marks the slots whose backoff has expired and returns the next retry time, or zero.
func (s *slots) retry(now time.Time) (next time.Time) {
	for _, p := range s.failing {
		switch {
		case p.due || p.busy:
		case !p.retryAt.After(now):
			s.mark(p)
		case next.IsZero() || p.retryAt.Before(next):
			next = p.retryAt
		}
	}
	return next
}

// take returns the next slot to inspect and makes it busy. It returns nil if none is due or the
// concurrency limit is reached.
func (s *slots) take() *slot {
	if s.running >= s.limit {
		return nil
	}
	var p *slot
	switch {
	case len(s.queue) > 0:
		p = s.queue[0]
		s.queue = s.queue[1:]
	case len(s.suspects) > 0 && s.suspectRunning < s.suspectLimit:
		p = s.suspects[0]
		s.suspects = s.suspects[1:]
		s.suspectRunning++
	default:
		return nil
	}
	s.running++
	p.due = false
	p.busy = true
	return p
}

// complete finishes an inspection that started at began. After an error the slot is retried with
// exponential backoff.
func (s *slots) complete(p *slot, err error, began, now time.Time) {
	s.running--
	if p.suspect {
		s.suspectRunning--
	}
	p.busy = false
	p.suspect = errors.Is(err, context.DeadlineExceeded)
	if err == nil {
		p.failures = 0
		p.failedAt = time.Time{}
		p.inspectedAt = began
		delete(s.failing, p.uid)
	} else {
		if p.failures == 0 {
			p.failedAt = began
		}
		p.failures++
		p.retryAt = now.Add(retry.Backoff(p.failures, minRetry, maxRetry))
		s.failing[p.uid] = p
	}

	if p.again {
		p.again = false
		s.mark(p)
	}
}

// drop removes a slot that is neither due nor busy.
func (s *slots) drop(p *slot) {
	delete(s.byUID, p.uid)
	delete(s.failing, p.uid)
}
