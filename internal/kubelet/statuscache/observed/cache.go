package observed

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// A Cache stores the last inspection of every pod and lets readers wait for a newer one. It is safe
// for concurrent use, but expects a single writer.
//
// The global time is the start of the last relist, which lists all pods in the runtime. An entry is current
// as of its last inspection. If the global time is later, the entry is current as of the global time,
// because that relist showed no change to the pod. A pod without an entry did not exist in the runtime at
// the global time. MarkStale exempts a pod from the global time while the pod is being inspected.
//
// A reader that needs data newer than t is served once the entry is current as of a time after t.
// readyLocked applies this rule to new and waiting readers alike.
//
//	              Set
//	no entry ────────────► status
//	   ▲                    │  ▲
//	   │ UpdateTime   Delete│  │Set
//	   │                    ▼  │
//	   └────────────────── tombstone
//
// A tombstone is an entry with neither a status nor an error. MarkStale and SetObservedTime create a
// tombstone for a pod without an entry.
//
// The zero Cache is not usable; call NewCache.
type Cache struct {
	mu sync.Mutex // guards the fields below

	entries    map[types.UID]*entry
	tombstones map[types.UID]struct{} // entries without a status, retained until the global time covers them
	global     time.Time
	waiters    map[types.UID][]*waiter
	// earliest is a lower bound on newerThan across all waiters. UpdateTime wakes no waiter until
	// the global time is after it.
	earliest time.Time
}

// An entry is the cached state of one pod.
type entry struct {
	status   *Status   // nil if the pod did not exist in the runtime
	err      error     // the error of the last inspection
	modified time.Time // the start of the last inspection that Set stored
	seen     time.Time // the last time at which the entry was known to be current
	staleAt  time.Time // when MarkStale was called; zero unless the entry is stale
}

// A waiter is one blocked call to GetNewerThan.
type waiter struct {
	newerThan time.Time
	result    chan result // buffered, so that waking never blocks
}

type result struct {
	status *Status
	err    error
}

// NewCache returns an empty cache whose global time is zero.
func NewCache() *Cache {
	return &Cache{
		entries:    map[types.UID]*entry{},
		tombstones: map[types.UID]struct{}{},
		waiters:    map[types.UID][]*waiter{},
	}
}

// Get returns a pod's last known status and the error from its last inspection. It never blocks and
// the status is never nil: an unknown pod has a status with only the UID, and a failed inspection
// leaves the previous status.
func (c *Cache) Get(uid types.UID) (*Status, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	got := c.resultLocked(uid)
	return got.status, got.err
}

// GetNewerThan is like Get, but waits until the status is current as of a time after t. If ctx is
// done first, it returns ctx's error and a status that may be older.
func (c *Cache) GetNewerThan(ctx context.Context, uid types.UID, t time.Time) (*Status, error) {
	w, got := c.wait(uid, t)
	if w == nil {
		return got.status, got.err
	}
	select {
	case got := <-w.result:
		return got.status, got.err
	case <-ctx.Done():
	}
	c.removeWaiter(uid, w)
	select {
	case got := <-w.result: // the result raced with the cancellation
		return got.status, got.err
	default:
		return got.status, fmt.Errorf("wait for a newer status of pod %s: %w", uid, context.Cause(ctx))
	}
}

// Set stores the result of an inspection that began at t and wakes the pod's waiters. If the cache
// already has newer data, it does nothing and returns false. An error with a nil status retains the
// previous status.
func (c *Cache) Set(uid types.UID, status *Status, err error, t time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[uid]
	if e == nil {
		if t.Before(c.global) {
			return false // a later relist did not show this pod
		}
		e = &entry{}
		c.entries[uid] = e
	}
	if t.Before(e.modified) {
		return false
	}
	if status != nil || err == nil {
		e.status = status
	}
	e.err = err
	c.touchLocked(uid, e, t)
	e.modified = t
	c.wakeLocked(uid)
	return true
}

// Delete records that the pod did not exist in the runtime at t and wakes its waiters. If the cache
// already has newer data, it does nothing and returns false. The next UpdateTime after t removes
// the tombstone.
func (c *Cache) Delete(uid types.UID, t time.Time) bool {
	return c.Set(uid, nil, nil, t)
}

// SetObservedTime records that the pod's entry was still current at t and wakes its waiters.
func (c *Cache) SetObservedTime(uid types.UID, t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[uid]
	if e == nil {
		e = &entry{}
		c.entries[uid] = e
	}
	c.touchLocked(uid, e, t)
	c.wakeLocked(uid)
}

// MarkStale records that the pod was found changed at t and will be inspected. The global time does not
// apply to the pod until an inspection that began at or after t is Set.
func (c *Cache) MarkStale(uid types.UID, t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[uid]
	if e == nil {
		e = &entry{seen: c.global}
		c.entries[uid] = e
		c.tombstones[uid] = struct{}{}
	}
	if t.After(e.staleAt) && !e.seen.After(t) {
		e.staleAt = t
	}
}

// UpdateTime sets the global time, declaring every entry that is not stale current as of t, and
// wakes the waiters that this satisfies. The global time never moves backwards.
func (c *Cache) UpdateTime(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !t.After(c.global) {
		return
	}
	c.global = t
	for uid := range c.tombstones {
		if e := c.entries[uid]; e.staleAt.IsZero() && !e.seen.After(t) {
			delete(c.tombstones, uid)
			delete(c.entries, uid)
		}
	}
	if len(c.waiters) == 0 || !t.After(c.earliest) {
		return
	}
	for uid := range c.waiters {
		c.wakeLocked(uid)
	}
	c.earliest = c.earliestLocked()
}

// earliestLocked returns the earliest time that any waiter waits for, or zero if there are none.
func (c *Cache) earliestLocked() (earliest time.Time) {
	first := true
	for _, waiting := range c.waiters {
		for _, w := range waiting {
			if first || w.newerThan.Before(earliest) {
				earliest = w.newerThan
				first = false
			}
		}
	}
	return earliest
}

// touchLocked marks e as current at t, clears an earlier stale mark, and updates the tombstone index.
func (c *Cache) touchLocked(uid types.UID, e *entry, t time.Time) {
	if t.After(e.seen) {
		e.seen = t
	}
	if !t.Before(e.staleAt) {
		e.staleAt = time.Time{}
	}
	if e.status == nil && e.err == nil {
		c.tombstones[uid] = struct{}{}
	} else {
		delete(c.tombstones, uid)
	}
}

// readyLocked reports whether the pod's entry is current as of a time after t.
func (c *Cache) readyLocked(uid types.UID, t time.Time) bool {
	e := c.entries[uid]
	if e == nil {
		return c.global.After(t)
	}
	if e.seen.After(t) {
		return true
	}
	return e.staleAt.IsZero() && c.global.After(t)
}

func (c *Cache) resultLocked(uid types.UID) result {
	e := c.entries[uid]
	switch {
	case e == nil:
		return result{&Status{UID: uid}, nil}
	case e.status == nil:
		return result{&Status{UID: uid}, e.err}
	default:
		return result{e.status, e.err}
	}
}

// wait returns the current result and, if that is not newer than t, a registered waiter.
func (c *Cache) wait(uid types.UID, t time.Time) (*waiter, result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	got := c.resultLocked(uid)
	if c.readyLocked(uid, t) {
		return nil, got
	}
	w := &waiter{newerThan: t, result: make(chan result, 1)}
	if len(c.waiters) == 0 || t.Before(c.earliest) {
		c.earliest = t
	}
	c.waiters[uid] = append(c.waiters[uid], w)
	return w, got
}

// removeWaiter unregisters a cancelled waiter.
func (c *Cache) removeWaiter(uid types.UID, w *waiter) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.setWaitersLocked(uid, slices.DeleteFunc(c.waiters[uid], func(other *waiter) bool { return other == w }))
}

// wakeLocked sends the result to those waiters of a pod that are ready.
func (c *Cache) wakeLocked(uid types.UID) {
	waiting := c.waiters[uid]
	if len(waiting) == 0 {
		return
	}
	c.setWaitersLocked(uid, slices.DeleteFunc(waiting, func(w *waiter) bool {
		if !c.readyLocked(uid, w.newerThan) {
			return false
		}
		w.result <- c.resultLocked(uid)
		return true
	}))
}

// setWaitersLocked replaces a pod's waiters.
func (c *Cache) setWaitersLocked(uid types.UID, left []*waiter) {
	if len(left) == 0 {
		delete(c.waiters, uid)
	} else {
		c.waiters[uid] = left
	}
}
