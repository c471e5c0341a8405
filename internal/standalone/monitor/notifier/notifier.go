// Package notifier notifies a node's owner when a problem begins and when it ends, and sends the
// heartbeat by which an outside service notices a dead node.
//
// A tracker decides what is news. Each destination has a queue, which is sent as one message and
// retained until that succeeds. Both are stored, so that a restart neither repeats nor loses a
// message. The heartbeat is independent of them, so that a slow service does not delay it. Neither
// Run method starts a goroutine.
package notifier

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Config configures a Notifier.
type Config struct {
	Node string
	// URLs name the services that receive messages, in the format of the shoutrrr library.
	URLs       []string
	ErrorsOnly bool
	// Send sends a message, as the package's function [Send] does.
	Send func(ctx context.Context, url string, m Message) error
	// File stores the tracker and the queues.
	File string
	// Report receives a problem for each destination that fails.
	Report func([]health.Problem)
	Log    *slog.Logger
}

// messageInterval is the least time between two attempts for one destination. Events that arise
// meanwhile are grouped.
const messageInterval = 45 * time.Second

// A Notifier follows the problems of one node.
type Notifier struct {
	cfg    Config
	latest mailbox

	// The fields below belong to Run.
	state        state
	unsaved      bool
	destinations []*destination
}

// A destination is a URL with the outcome of the last attempt.
type destination struct {
	url, name string
	attempted time.Time
	err       error
}

// New returns a notifier that sends nothing until Run is called.
func New(cfg Config) *Notifier {
	n := &Notifier{cfg: cfg, latest: newMailbox()}
	for i, url := range cfg.URLs {
		n.destinations = append(n.destinations, &destination{url: url, name: Name(i, url)})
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
		err := n.cfg.Send(ctx, d.url, Message{}) // An empty message only checks the URL.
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
	events, changed := n.state.Problems.update(problems, time.Now())
	if changed {
		n.unsaved = true
	}
	for _, q := range n.state.Queues {
		q.add(events)
	}
}

func (n *Notifier) deliver(ctx context.Context) {
	for _, d := range n.destinations {
		q := n.state.Queues[queueKey(d.url)]
		if len(q.Events) == 0 || time.Since(d.attempted) < messageInterval {
			continue
		}
		d.attempted = time.Now()
		err := n.send(ctx, d, q)
		n.record(d, err)
		if err == nil {
			*q = queue{}
			n.unsaved = true
		}
	}
}

// send sends the events of a queue. If the service rejects their text, send sends only their number. If
// the service rejects that message too, the URL is wrong, and the events wait until the URL is corrected.
func (n *Notifier) send(ctx context.Context, d *destination, q *queue) error {
	m := q.message(n.cfg.Node)
	err := n.cfg.Send(ctx, d.url, m)
	if !errors.Is(err, errRejected) {
		return err
	}
	m.Text = "The service rejected the list of changes. Run holdfast status on the node."
	return n.cfg.Send(ctx, d.url, m)
}

func (n *Notifier) record(d *destination, err error) {
	if err != nil && d.err == nil {
		n.cfg.Log.Warn("cannot send a notification; retrying", "name", d.name, "err", err)
	}
	d.err = err
}

func (n *Notifier) report() {
	var problems []health.Problem
	for _, d := range n.destinations {
		if d.err != nil {
			p := failure(d.name, d.err)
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
