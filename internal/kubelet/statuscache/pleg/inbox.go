package pleg

import (
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// An inbox passes work from other goroutines to Run's. Duplicate requests are coalesced, so it
// never fills up.
type inbox struct {
	wake notify.Signal // the inbox is not empty

	mu       sync.Mutex          // guards the fields below
	marks    map[types.UID]mark  // pods to inspect
	deferred map[types.UID]bool  // pods passed to DeferInspection and not to Trigger since
	unowned  map[string]struct{} // IDs of changed sandboxes and containers whose event named no pod
	stream   streamState
}

// A mark is the reason for inspecting a pod.
type mark struct {
	streamed  bool    // the event stream reported a change
	urgency   urgency // the highest of those events
	requested bool    // Trigger was called
}

// A streamState is used to decide whether the event stream is reliable.
type streamState struct {
	opened     time.Time // zero if closed
	firstEvent time.Time // time of the first event
	broke      bool      // the stream broke since the inbox was last drained
}

func newInbox() inbox {
	return inbox{
		wake:     notify.NewSignal(),
		marks:    map[types.UID]mark{},
		deferred: map[types.UID]bool{},
		unowned:  map[string]struct{}{},
	}
}

func (i *inbox) markStreamed(uid types.UID, u urgency) {
	i.mu.Lock()
	m := i.marks[uid]
	m.streamed = true
	m.urgency = max(m.urgency, u)
	i.marks[uid] = m
	i.mu.Unlock()
	i.wake.Notify()
}

func (i *inbox) request(uid types.UID) {
	i.mu.Lock()
	m := i.marks[uid]
	m.requested = true
	i.marks[uid] = m
	delete(i.deferred, uid)
	i.mu.Unlock()
	i.wake.Notify()
}

// deferInspection does not wake Run: it only affects later events.
func (i *inbox) deferInspection(uid types.UID) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.deferred[uid] = true
}

func (i *inbox) markUnowned(id string) {
	i.mu.Lock()
	i.unowned[id] = struct{}{}
	i.mu.Unlock()
	i.wake.Notify()
}

func (i *inbox) streamOpened(now time.Time) {
	i.mu.Lock()
	i.stream.opened = now
	i.stream.firstEvent = time.Time{}
	i.mu.Unlock()
	i.wake.Notify()
}

func (i *inbox) streamReceived(now time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.stream.firstEvent.IsZero() {
		i.stream.firstEvent = now
	}
}

func (i *inbox) streamBroke() {
	i.mu.Lock()
	i.stream = streamState{broke: true}
	i.mu.Unlock()
	i.wake.Notify()
}

// A batch is the drained contents of an inbox.
type batch struct {
	marks    map[types.UID]mark
	deferred map[types.UID]bool
	unowned  map[string]struct{}
	stream   streamState
}

// drain empties the inbox and returns its contents. The stream state is retained.
func (i *inbox) drain() batch {
	i.mu.Lock()
	defer i.mu.Unlock()
	b := batch{stream: i.stream}
	if len(i.marks) > 0 {
		b.marks = i.marks
		i.marks = map[types.UID]mark{}
	}
	if len(i.deferred) > 0 {
		b.deferred = i.deferred
		i.deferred = map[types.UID]bool{}
	}
	if len(i.unowned) > 0 {
		b.unowned = i.unowned
		i.unowned = map[string]struct{}{}
	}
	i.stream.broke = false
	return b
}
