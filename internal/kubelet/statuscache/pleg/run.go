package pleg

import (
	"context"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// distrustPeriod is how long relists run at Config.Period after the event stream has missed a change.
const distrustPeriod = time.Minute

// A loop is the state that only Run's goroutine accesses.
type loop struct {
	*Generator
	slots    *slots
	deferred deferrals
	out      outbox
	stream   streamState

	listing        bool      // a relist is in progress
	listed         bool      // the last relist succeeded
	listCount      int       // successful relists so far
	listBegan      time.Time // start of the last relist, successful or not
	listEnded      time.Time
	distrustUntil  time.Time     // the event stream counts as unreliable until then
	slowPeriod     time.Duration // the current relist period while the stream is reliable
	usedSlowPeriod bool          // the last relist was scheduled with the slow period
	notBefore      time.Time     // earliest time of the next slow relist

	lists       chan listResult    // unbuffered
	inspections chan inspectResult // unbuffered; senders give up when ctx is done
}

type listResult struct {
	pods  []observed.Pod
	err   error
	began time.Time
}

type inspectResult struct {
	slot   *slot
	status *observed.Status
	err    error
	began  time.Time
}

// Run watches the runtime until ctx is done, and returns nil once all its goroutines have exited.
// It must be called only once.
func (g *Generator) Run(ctx context.Context) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	calls.Go(func() { g.listen(ctx) })

	l := &loop{
		Generator:   g,
		slots:       newSlots(g.cfg.Inspections),
		deferred:    deferrals{},
		listed:      true, // so that a first failure is logged
		slowPeriod:  g.cfg.SlowPeriod,
		lists:       make(chan listResult),
		inspections: make(chan inspectResult),
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		timer.Reset(l.start(ctx, &calls))
		events, next := l.out.head(g.events)
		select {
		case <-ctx.Done():
			return nil
		case events <- next:
			l.out.pop()
		case <-g.inbox.wake:
			l.readInbox()
		case result := <-l.lists:
			l.handleList(result)
		case result := <-l.inspections:
			l.handleInspection(result)
		case <-timer.C:
		}
	}
}

// start starts all calls that are due and returns the time until the next one is.
func (l *loop) start(ctx context.Context, calls *sync.WaitGroup) time.Duration {
	now := time.Now()
	sleep := time.Hour
	if due := l.nextList(now); !l.listing && !due.After(now) {
		l.startList(ctx, calls, now)
	} else if !l.listing {
		sleep = due.Sub(now)
	}
	if retry := l.slots.retry(now); !retry.IsZero() {
		sleep = min(sleep, retry.Sub(now))
	}
	due, next := l.deferred.expire(now)
	for _, uid := range due {
		l.slots.mark(l.slots.get(uid))
	}
	if !next.IsZero() {
		sleep = min(sleep, next.Sub(now))
	}
	for p := l.slots.take(); p != nil; p = l.slots.take() {
		l.startInspection(ctx, calls, p)
	}
	return sleep
}

// nextList returns when the next relist is due.
func (l *loop) nextList(now time.Time) time.Time {
	if !l.reliesOnStream(now) {
		return l.listEnded.Add(l.cfg.Period)
	}
	if due := l.listEnded.Add(l.slowPeriod); due.After(l.notBefore) {
		return due
	}
	return l.notBefore
}

// resetSlowPeriod resets the relist period to SlowPeriod, because events are most likely to be
// missed while pods are changing. It does not cause an immediate relist.
func (l *loop) resetSlowPeriod(now time.Time) {
	if l.slowPeriod == l.cfg.SlowPeriod {
		return
	}
	l.notBefore = l.nextList(now)
	if soon := now.Add(l.cfg.SlowPeriod); soon.Before(l.notBefore) {
		l.notBefore = soon
	}
	l.slowPeriod = l.cfg.SlowPeriod
}

// reliesOnStream reports whether the slow period applies: the stream is reliable, and a relist has
// started since it became so.
func (l *loop) reliesOnStream(now time.Time) bool {
	since := l.reliableSince(now)
	reliable := !since.IsZero() && now.After(l.distrustUntil)
	relistedSince := l.listed && l.listBegan.After(since)
	return reliable && relistedSince
}

// reliableSince returns the time from which the event stream is assumed to report every change, or
// zero. The stream has no handshake. It therefore counts as reliable from its first event, or once it
// has stayed open for twice Config.Period.
func (l *loop) reliableSince(now time.Time) time.Time {
	settled := l.stream.opened.Add(2 * l.cfg.Period)
	switch {
	case l.stream.opened.IsZero():
		return time.Time{}
	case !l.stream.firstEvent.IsZero() && l.stream.firstEvent.Before(settled):
		return l.stream.firstEvent
	case settled.Before(now):
		return settled
	default:
		return time.Time{}
	}
}

func (l *loop) startList(ctx context.Context, calls *sync.WaitGroup, now time.Time) {
	if !l.listBegan.IsZero() {
		l.metrics.listInterval.Observe(now.Sub(l.listBegan).Seconds())
	}
	l.usedSlowPeriod = l.reliesOnStream(now)
	l.listing = true
	l.listBegan = now
	l.health.began(call{name: listCall}, now)
	calls.Go(func() {
		listCtx, cancel := context.WithTimeout(ctx, l.cfg.Threshold)
		defer cancel()
		pods, err := l.cfg.Runtime.Pods(listCtx)
		if ctx.Err() != nil {
			return // cancelled, so not a result
		}
		select {
		case l.lists <- listResult{pods, err, now}:
		case <-ctx.Done():
		}
	})
}

func (l *loop) startInspection(ctx context.Context, calls *sync.WaitGroup, p *slot) {
	uid := p.uid
	began := time.Now()
	l.health.began(call{inspectCall, uid}, began)
	timeout := l.cfg.InspectTimeout
	if p.suspect {
		timeout = max(timeout, began.Sub(p.failedAt)) // A slow inspection would never fit into the same timeout.
	}
	calls.Go(func() {
		inspectCtx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		status, err := l.cfg.Runtime.Inspect(inspectCtx, uid)
		if ctx.Err() != nil {
			return // cancelled, so not a result
		}
		select {
		case l.inspections <- inspectResult{p, status, err, began}:
		case <-ctx.Done():
		}
	})
}

// readInbox applies the stream events, triggers and deferrals that other goroutines have reported.
func (l *loop) readInbox() {
	in := l.inbox.drain()
	now := time.Now()
	if in.stream.broke && !l.reliableSince(now).IsZero() {
		l.listEnded = l.listEnded.Add(-l.cfg.Period) // events may have been lost: relist now
		l.slowPeriod = l.cfg.SlowPeriod
	}
	l.stream = in.stream
	for uid := range in.deferred {
		l.deferred.begin(uid, now)
	}

	for uid, m := range in.marks {
		p := l.slots.byUID[uid]
		if m.streamed && p != nil {
			p.sawStreamEvent()
		}
		switch {
		case m.requested:
			l.deferred.end(uid)
			if in.deferred[uid] { // a new sync began after the Trigger
				l.deferred.begin(uid, now)
			}
		case l.deferred.absorb(uid, m.urgency, now, l.cfg.MaxDeferral):
			continue
		}
		l.slots.mark(l.slots.get(uid))
	}
	if len(in.unowned) > 0 {
		l.markOwners(in.unowned, now)
	}
}

// markOwners marks the pods that own any of the sandboxes or containers in ids. An ID without an
// owner is either already removed, or new and covered by its sandbox's event.
func (l *loop) markOwners(ids map[string]struct{}, now time.Time) {
	for _, p := range l.slots.byUID {
		owns := slices.ContainsFunc(p.inspected, func(r recorded) bool {
			_, ok := ids[r.id]
			return ok
		})
		if owns {
			p.sawStreamEvent()
			if !l.deferred.absorb(p.uid, urgent, now, l.cfg.MaxDeferral) {
				l.slots.mark(p)
			}
		}
	}
}

func (l *loop) handleList(result listResult) {
	now := time.Now()
	l.listing = false
	l.listEnded = now
	l.health.ended(call{name: listCall})
	l.metrics.listTime.Observe(now.Sub(result.began).Seconds())
	if result.err != nil {
		if l.listed {
			l.log.Warn("cannot list pods in the runtime; retrying", "err", result.err)
		}
		l.listed = false
		l.health.listFailed(result.began)
		return
	}

	if !l.listed {
		l.log.Info("pod relist recovered")
	}
	l.listed = true
	l.metrics.lastSeen.Set(float64(now.Unix()))
	if l.usedSlowPeriod {
		l.slowPeriod = min(2*l.slowPeriod, l.cfg.IdlePeriod)
	}

	l.listCount++
	for i := range result.pods {
		p := l.slots.get(result.pods[i].UID)
		p.lastListed = l.listCount
		l.compare(p, &result.pods[i], result.began)
	}

	for _, p := range l.slots.byUID {
		if p.eventOverdue {
			l.missedEvent(p)
		}
		if p.lastListed != l.listCount {
			l.handleAbsent(p, result.began)
		}
	}
	l.health.listSucceeded(result.began)
	l.cfg.Cache.UpdateTime(result.began) // this skips the changed pods, which are marked stale
}

// compare marks a pod for inspection if the relist that started at began differs from the pod's
// last inspection.
func (l *loop) compare(p *slot, pod *observed.Pod, began time.Time) {
	if p.inspectedAt.After(began) {
		return // the inspection is newer
	}
	if p.inspected != nil && p.inspected.matches(pod) {
		return
	}
	l.known.put(*pod)
	if p.failures > 0 && !p.busy {
		return // inspected at its retry time
	}
	eventReceived := p.busy || p.due || l.deferred.pending(p.uid)
	if !eventReceived && !l.reliableSince(began).IsZero() {
		p.foundByList = true
		l.slowPeriod = l.cfg.SlowPeriod // until it is known whether the event was late or missed
	}
	l.cfg.Cache.MarkStale(pod.UID, began)
	if l.deferred.pending(p.uid) && isPreparing(pod) {
		return // the deferred inspection covers this change
	}
	l.slots.mark(p)
}

// handleAbsent handles a pod that the relist that started at began did not show.
func (l *loop) handleAbsent(p *slot, began time.Time) {
	switch {
	case p.inspectedAt.After(began): // the inspection is newer than the relist
	case p.busy || p.due || l.deferred.pending(p.uid):
		l.slots.mark(p) // let an inspection decide
	default:
		if p.notified && !l.reliableSince(began).IsZero() {
			l.missedEvent(p)
		}
		l.recordGone(p, began)
	}
}

func (l *loop) handleInspection(result inspectResult) {
	p := result.slot
	now := time.Now()
	l.health.ended(call{inspectCall, p.uid})
	l.metrics.inspectTime.Observe(now.Sub(result.began).Seconds())
	failedBefore := p.failures > 0
	l.slots.complete(p, result.err, result.began, now)
	l.health.setFailing(p.uid, p.failedAt)
	if result.err != nil {
		if !failedBefore {
			l.log.Warn("cannot inspect pod; retrying", "podUID", p.uid, "err", result.err)
		}
		l.cfg.Cache.Set(p.uid, nil, result.err, result.began)
		return
	}

	if failedBefore {
		l.log.Info("pod inspection recovered", "podUID", p.uid)
	}
	pod := podOf(result.status)
	if len(pod.Sandboxes)+len(pod.Containers) == 0 {
		l.recordGone(p, result.began)
		return
	}

	changed := p.inspected == nil || !p.inspected.matches(&pod)
	if changed {
		p.eventOverdue = p.eventOverdue || p.foundByList
		p.inspected = recordOf(&pod)
		l.known.put(pod)
	}
	p.foundByList = false
	l.cfg.Cache.Set(p.uid, l.withLastIPs(result.status), nil, result.began)
	l.cfg.Inspected.Notify()
	if changed || failedBefore {
		l.resetSlowPeriod(now)
		p.notified = true
		l.out.push(observed.Event{UID: p.uid, Kind: observed.PodChanged})
	}
}

// recordGone records that the pod did not exist in the runtime at the given time.
func (l *loop) recordGone(p *slot, at time.Time) {
	l.cfg.Cache.Delete(p.uid, at)
	l.health.setFailing(p.uid, time.Time{})
	l.known.drop(p.uid)
	if p.notified {
		l.resetSlowPeriod(time.Now())
		l.out.push(observed.Event{UID: p.uid, Kind: observed.PodGone})
	}
	p.inspected = nil
	p.notified = false
	p.sawStreamEvent()
	if !p.due && !p.busy {
		l.slots.drop(p)
	}
}

// missedEvent records that a relist found a change that the event stream did not report.
func (l *loop) missedEvent(p *slot) {
	p.sawStreamEvent()
	l.metrics.missed.Inc()
	l.distrustUntil = time.Now().Add(distrustPeriod)
	l.slowPeriod = l.cfg.SlowPeriod
	l.log.Debug("event stream missed a change; relisting more often for a while", "podUID", p.uid)
}

// withLastIPs fills in the previous IPs if the status has none because the sandbox has stopped.
// Upstream also reports them until the pod is removed.
func (l *loop) withLastIPs(s *observed.Status) *observed.Status {
	if len(s.IPs) > 0 || s.ReadySandbox() != nil {
		return s
	}
	old, _ := l.cfg.Cache.Get(s.UID) // an error from an intervening inspection does not matter
	filled := *s
	filled.IPs = old.IPs
	return &filled
}

// An outbox contains the undelivered events, at most one per pod.
type outbox struct {
	order []types.UID
	kinds map[types.UID]observed.EventKind
}

func (o *outbox) push(e observed.Event) {
	if o.kinds == nil {
		o.kinds = map[types.UID]observed.EventKind{}
	}
	if _, ok := o.kinds[e.UID]; !ok {
		o.order = append(o.order, e.UID)
	}
	o.kinds[e.UID] = e.Kind
}

// head returns the oldest event and the channel to send it on. The channel is nil if the outbox is
// empty, which disables the select case.
func (o *outbox) head(events chan<- observed.Event) (chan<- observed.Event, observed.Event) {
	if len(o.order) == 0 {
		return nil, observed.Event{}
	}
	uid := o.order[0]
	return events, observed.Event{UID: uid, Kind: o.kinds[uid]}
}

func (o *outbox) pop() {
	delete(o.kinds, o.order[0])
	o.order = o.order[1:]
}
