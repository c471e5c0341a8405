// Package notifier notifies a node's owner when a problem begins and when it ends, and sends the
// heartbeat by which an outside service notices a dead node.
//
// The monitor tracks the problems; this package remembers only what it has announced.
// Each recipient has a queue, which is sent as one message and
// retained until that succeeds. Both are stored, so that a restart neither repeats nor loses a
// message. The heartbeat is independent of them, so that a slow service does not delay it. Notifier.Run
// sends to a few recipients at a time, in goroutines for which it waits.
package notifier

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/remote"
)

// Config configures a Notifier.
type Config struct {
	Node string
	// URLs name the services that receive messages, in the format of the shoutrrr library.
	URLs       []string
	ErrorsOnly bool
	// Send sends a message, as the package's function [Send] does.
	Send func(ctx context.Context, url string, m Message) error
	// File stores the announcements and the queues.
	File string
	// Report receives a problem for each destination that fails.
	Report func([]health.Problem)
	Log    *slog.Logger
}

// messageInterval is the least time between two messages to one destination. Events that arise
// meanwhile are grouped.
const messageInterval = 45 * time.Second

const (
	// maxBackoff bounds the time between two attempts, and so the delay of an alarm after an outage.
	maxBackoff = 5 * time.Minute
	// maxSenders bounds the processes that send at the same time.
	maxSenders = 4
)

// A Notifier follows the problems of one node.
type Notifier struct {
	cfg    Config
	latest mailbox

	// The fields below belong to Run.
	state        state
	unsaved      bool
	started      time.Time // the first evaluation
	destinations []*destination
}

// A destination is a recipient with the outcome of the last attempt.
type destination struct {
	Recipient
	notBefore time.Time
	failures  int // consecutive
	err       error
}

// New returns a notifier that sends nothing until Run is called.
func New(cfg Config) *Notifier {
	n := &Notifier{cfg: cfg, latest: newMailbox()}
	for _, r := range Recipients(cfg.URLs) {
		n.destinations = append(n.destinations, &destination{Recipient: r})
	}
	return n
}

// Observe passes on the result of an evaluation, which drives all work of Run. It does not block, and
// calls must not overlap.
func (n *Notifier) Observe(problems []health.Problem) {
	relevant := slices.DeleteFunc(slices.Clone(problems), func(p health.Problem) bool {
		tooMild := n.cfg.ErrorsOnly && !p.IsError()
		return tooMild || p.Code == health.NotificationFailed
	})
	n.latest.put(relevant)
}

// Run sends messages until ctx is done.
func (n *Notifier) Run(ctx context.Context) error {
	stored, err := load(n.cfg.File, n.cfg.URLs)
	if err != nil {
		n.cfg.Log.Warn("cannot read past notifications; current problems are sent again", "err", err)
	}
	n.state = stored

	for _, d := range n.destinations {
		err := n.cfg.Send(ctx, d.URL, Message{}) // An empty message only checks the URL.
		n.record(d, err)
	}
	for {
		n.report()
		select {
		case <-ctx.Done():
			return nil
		case problems := <-n.latest:
			n.enqueue(problems)
			n.save()
			n.deliver(ctx)
			n.save()
		}
	}
}

func (n *Notifier) enqueue(problems []health.Problem) {
	now := time.Now()
	n.started = cmp.Or(n.started, now)
	before := maps.Clone(n.state.Problems)
	events := n.state.Problems.begin(problems, now)
	events = append(events, n.state.Problems.end(problems, now, now.Sub(n.started))...)
	if !maps.Equal(before, n.state.Problems) {
		n.unsaved = true
	}
	for _, q := range n.state.Queues {
		q.add(events)
	}
}

func (n *Notifier) deliver(ctx context.Context) {
	var senders errgroup.Group
	senders.SetLimit(maxSenders)
	// Recipients that have been failing come last, so that their timeouts delay no other.
	due := slices.SortedStableFunc(slices.Values(n.destinations), func(a, b *destination) int { return a.failures - b.failures })
	due = slices.DeleteFunc(due, func(d *destination) bool { return len(n.queue(d).Events) == 0 || time.Now().Before(d.notBefore) })
	for _, d := range due {
		senders.Go(func() error {
			d.notBefore = time.Now().Add(messageInterval)
			n.record(d, n.send(ctx, d, n.queue(d)))
			return nil
		})
	}
	_ = senders.Wait() // Each destination has its own error.

	for _, d := range due {
		if d.err != nil {
			d.failures++
			d.notBefore = time.Now().Add(remote.Delay(d.err, d.failures, messageInterval, maxBackoff))
			continue
		}
		d.failures = 0
		*n.queue(d) = queue{}
		n.unsaved = true
	}
}

func (n *Notifier) queue(d *destination) *queue { return n.state.Queues[queueKey(d.URL)] }

// send sends the events of a queue. If the service rejects their text, send sends only their number. If
// the service rejects that message too, the URL is wrong, and the events wait until the URL is corrected.
func (n *Notifier) send(ctx context.Context, d *destination, q *queue) error {
	m := q.message(n.cfg.Node)
	err := n.cfg.Send(ctx, d.URL, m)
	if !errors.Is(err, errRejected) {
		return err
	}
	m.Text = "The service rejected the list of changes. Run holdfast status on the node."
	return n.cfg.Send(ctx, d.URL, m)
}

func (n *Notifier) record(d *destination, err error) {
	if err != nil && d.err == nil {
		n.cfg.Log.Warn("cannot send a notification; retrying", "name", d.Name, "err", err)
	}
	d.err = err
}

func (n *Notifier) report() {
	var problems []health.Problem
	for _, d := range n.destinations {
		if d.err != nil {
			p := failure(d.Name, d.err)
			p.Hint += "; messages are queued meanwhile"
			problems = append(problems, p)
		}
	}
	n.cfg.Report(problems)
}

// failure returns the problem of a setting whose URL does not work.
func failure(setting string, err error) health.Problem {
	return health.Problem{
		Code:     health.NotificationFailed,
		Severity: health.Warning,
		Field:    setting,
		Message:  err.Error(),
		Hint:     `check the URL and the network with "holdfast notify test"`,
	}
}

// save stores the state if it has changed. A failure to store does not delay any message, because
// messages matter most when the disk is full.
func (n *Notifier) save() {
	if !n.unsaved {
		return
	}
	if err := n.state.store(n.cfg.File); err != nil {
		n.cfg.Log.Debug("cannot store notifications", "err", err)
		return
	}
	n.unsaved = false
}
