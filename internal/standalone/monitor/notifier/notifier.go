// Package notifier tells a node's owner when a problem begins and when it ends, and sends the
// heartbeat by which an outside service notices a dead node.
//
// A tracker decides what is news. Each destination has a queue, which is sent as one message and
// retained until that succeeds. Both are stored, so that a restart neither repeats nor loses a
// message. Run starts no goroutines.
package notifier

import (
	"context"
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
	// HeartbeatURL, if set, is requested every five minutes while problems are being evaluated.
	HeartbeatURL string
	// Send sends a message, as the function of that name does.
	Send func(ctx context.Context, url string, m Message) error
	// Beat sends a heartbeat, as the function of that name does.
	Beat func(ctx context.Context, url string) error
	// File stores the tracker and the queues.
	File string
	// Report receives the destinations that fail.
	Report func([]health.Problem)
	Log    *slog.Logger
}

const (
	heartbeatInterval = 5 * time.Minute
	// messageInterval is the least time between two attempts for one destination. Events that arise
	// meanwhile are grouped.
	messageInterval = 45 * time.Second
)

// A Notifier follows the problems of one node.
type Notifier struct {
	cfg    Config
	latest chan []health.Problem // holds the newest list that Run has not seen

	// The fields below belong to Run.
	state        state
	unsaved      bool
	destinations []*destination
	heartbeat    destination
}

// A destination is a URL with the outcome of the last attempt.
type destination struct {
	url, name string
	attempted time.Time
	err       error
}

// New returns a notifier that sends nothing until Run is called.
func New(cfg Config) *Notifier {
	n := &Notifier{cfg: cfg, latest: make(chan []health.Problem, 1)}
	n.heartbeat = destination{url: cfg.HeartbeatURL, name: "notifications.heartbeatURL"}
	for i, url := range cfg.URLs {
		n.destinations = append(n.destinations, &destination{url: url, name: Name(i, url)})
	}
	return n
}

// Observe passes on the result of an evaluation, which drives all work of Run. It does not block, and
// calls must not overlap.
func (n *Notifier) Observe(problems []health.Problem) {
	select {
	case <-n.latest:
	default:
	}
	n.latest <- slices.DeleteFunc(slices.Clone(problems), func(p health.Problem) bool {
		return p.Code == health.NotificationFailed || n.cfg.ErrorsOnly && !p.IsError()
	})
}

// Run sends messages and heartbeats until ctx is done.
func (n *Notifier) Run(ctx context.Context) error {
	var err error
	if n.state, err = load(n.cfg.File, n.cfg.URLs); err != nil {
		n.cfg.Log.Warn("cannot read past notifications; current problems are sent again", "err", err)
	}
	for _, d := range n.destinations {
		n.record(d, n.cfg.Send(ctx, d.url, Message{}))
	}
	for {
		n.report()
		select {
		case <-ctx.Done():
			return nil
		case problems := <-n.latest:
			n.enqueue(n.state.Problems.update(problems, time.Now()))
			n.save()
			n.deliver(ctx)
			n.save()
			n.beat(ctx)
		}
	}
}

func (n *Notifier) enqueue(events []event) {
	for _, q := range n.state.Queues {
		q.add(events)
		n.unsaved = n.unsaved || len(events) > 0
	}
}

func (n *Notifier) deliver(ctx context.Context) {
	for _, d := range n.destinations {
		q := n.state.Queues[queueKey(d.url)]
		if len(q.Events) == 0 || time.Since(d.attempted) < messageInterval {
			continue
		}
		d.attempted = time.Now()
		if n.record(d, n.cfg.Send(ctx, d.url, q.message(n.cfg.Node))); d.err == nil {
			*q, n.unsaved = queue{}, true
		}
	}
}

func (n *Notifier) beat(ctx context.Context) {
	// Evaluations come once a minute, so the margin keeps a beat from slipping to the next.
	d, interval := &n.heartbeat, heartbeatInterval-30*time.Second
	if d.err != nil {
		interval = messageInterval
	}
	if d.url != "" && time.Since(d.attempted) >= interval {
		d.attempted = time.Now()
		n.record(d, n.cfg.Beat(ctx, d.url))
	}
}

func (n *Notifier) record(d *destination, err error) {
	if err != nil && d.err == nil {
		n.cfg.Log.Warn("cannot send a notification; retrying", "name", d.name, "err", err)
	}
	d.err = err
}

func (n *Notifier) report() {
	var problems []health.Problem
	for _, d := range append([]*destination{&n.heartbeat}, n.destinations...) {
		if d.err != nil {
			problems = append(problems, health.Problem{
				Code:     health.NotificationFailed,
				Severity: health.Warning,
				Field:    d.name,
				Message:  d.err.Error(),
				Hint:     `check the URL and the network with "holdfast notify test"; messages are queued meanwhile`,
			})
		}
	}
	n.cfg.Report(problems)
}

// save stores the state if it has changed. A full disk is the time at which messages matter most, so
// a failure delays none.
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
