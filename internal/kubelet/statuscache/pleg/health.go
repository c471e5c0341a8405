package pleg

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/brief"
)

// A pendingCall is a runtime call that has not succeeded yet.
type pendingCall struct {
	Name    string    // listCall or inspectCall
	Pod     types.UID // empty for listCall
	PodName string    // namespace/name of Pod, if known
	Since   time.Time // start of the call, or of the first consecutive failure
}

func (c pendingCall) String() string {
	name := c.Name
	switch {
	case c.PodName != "":
		name += fmt.Sprintf(" %s (%s)", c.PodName, c.Pod)
	case c.Pod != "":
		name += " " + string(c.Pod)
	}
	return fmt.Sprintf("%s: no successful response since %s (%v)", name, c.Since.Format(time.TimeOnly), time.Since(c.Since).Round(time.Second))
}

// health is the part of Run's state that other goroutines may read.
type health struct {
	threshold time.Duration
	name      func(types.UID) string // returns a pod's name, or ""

	mu               sync.Mutex              // guards the fields below
	listedAt         time.Time               // start of the last successful relist
	listFailingSince time.Time               // start of the first failed relist after that; zero if none
	calls            map[call]time.Time      // the calls in progress, and when they began
	failing          map[types.UID]time.Time // pods whose inspections fail, and since when
}

// A call identifies a call in progress. There is at most one per key.
type call struct {
	name string
	pod  types.UID
}

// The names of calls.
const (
	listCall    = "list pods"
	inspectCall = "inspect pod"
)

func newHealth(threshold time.Duration) health {
	return health{threshold: threshold, name: func(types.UID) string { return "" }, calls: map[call]time.Time{}, failing: map[types.UID]time.Time{}}
}

// Healthy returns nil while relists succeed. Otherwise it returns upstream's error, extended with
// the calls that hang. A failing inspection concerns only its pod, whose worker reports it.
func (g *Generator) Healthy() error {
	h := &g.health
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.listedAt.IsZero() {
		return errors.New("pleg has yet to be successful" + h.hangingLocked())
	}
	if age := time.Since(h.listedAt); age >= h.threshold {
		return fmt.Errorf("pleg was last seen active %v ago; threshold is %v%s",
			age.Round(time.Millisecond), h.threshold, h.hangingLocked())
	}
	return nil
}

// failing returns the number of pods whose last inspection failed.
func (g *Generator) failing() int {
	g.health.mu.Lock()
	defer g.health.mu.Unlock()
	return len(g.health.failing)
}

// age returns the age of the last successful relist, or 0 if there was none.
func (g *Generator) age() time.Duration {
	listed := g.health.lastList()
	if listed.IsZero() {
		return 0
	}
	return time.Since(listed)
}

// lastList returns the start of the last successful relist, or zero if there was none.
func (h *health) lastList() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.listedAt
}

// callsLocked returns the calls that are running or have failed, oldest first.
func (h *health) callsLocked() []pendingCall {
	oldest := maps.Clone(h.calls)
	if !h.listFailingSince.IsZero() {
		oldest[call{name: listCall}] = h.listFailingSince
	}
	for uid, since := range h.failing {
		oldest[call{inspectCall, uid}] = since
	}
	var calls []pendingCall
	for c, since := range oldest {
		calls = append(calls, pendingCall{c.name, c.pod, h.name(c.pod), since})
	}
	slices.SortFunc(calls, func(a, b pendingCall) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Pod, b.Pod))
	})
	return calls
}

// hangingLocked formats the oldest pending calls as a suffix for an error.
func (h *health) hangingLocked() string {
	var calls []string
	for _, c := range h.callsLocked() {
		calls = append(calls, c.String())
	}
	if len(calls) == 0 {
		return ""
	}
	return "; " + brief.List(calls, "; ")
}

func (h *health) began(c call, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls[c] = now
}

func (h *health) ended(c call) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.calls, c)
}

func (h *health) listSucceeded(began time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.listedAt = began
	h.listFailingSince = time.Time{}
}

func (h *health) listFailed(began time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.listFailingSince.IsZero() {
		h.listFailingSince = began
	}
}

// setFailing records since when a pod's inspections have failed; zero clears that.
func (h *health) setFailing(uid types.UID, since time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if since.IsZero() {
		delete(h.failing, uid)
	} else {
		h.failing[uid] = since
	}
}
