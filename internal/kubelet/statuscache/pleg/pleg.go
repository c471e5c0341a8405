// Package pleg is the pod lifecycle event generator (PLEG). It watches the container runtime and
// updates the status cache.
//
// It relists all pods periodically, follows the runtime's event stream if there is one, and
// inspects each pod that changed. It is the status cache's only writer, and sends an event for each
// pod whose sandboxes or containers changed. It guarantees:
//
//   - The cache is updated before the event is sent. Events carry no state.
//   - Events are level-triggered. Changes to a pod are coalesced until its event
//     is received, and none is lost.
//   - Inspections run concurrently, bounded in number and duration. Pods whose
//     last inspection timed out share a quarter of the concurrency, so they do
//     not delay the others. Failed inspections are retried until they succeed.
//   - The event stream is only a hint. Missing, duplicate, reordered and stale
//     events are harmless, and relists find what it misses. A broken stream is
//     reopened indefinitely.
//
// Run's goroutine owns all per-pod state and writes the cache. It starts one goroutine for the
// event stream, one per relist and one per inspection (at most Config.Inspections), which pass
// their results back to it. All stop when the context is done. The other methods are safe for
// concurrent use.
package pleg

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// runtime is the container runtime. All methods may be called concurrently and return when their
// context is done. The caller owns the results.
type runtime interface {
	// Pods lists all pods.
	Pods(ctx context.Context) ([]observed.Pod, error)
	// Inspect returns a status with only the UID for a pod that does not exist.
	Inspect(ctx context.Context, uid types.UID) (*observed.Status, error)
	// Events blocks until the stream ends. It returns observed.ErrNoEvents if the runtime has no
	// stream.
	Events(ctx context.Context, handle func(*runtimeapi.ContainerEventResponse)) error
}

// Config configures a Generator.
type Config struct {
	Runtime runtime         // required
	Cache   *observed.Cache // required
	Log     *slog.Logger    // optional
	// Inspected is notified after a new status is in the cache. Optional.
	Inspected notify.Signal
	// Registerer registers the metrics. Optional.
	Registerer prometheus.Registerer
	// Period is the time from the end of a relist to the next one while the event stream is absent
	// or misses events. The default is 1 second, as upstream.
	Period time.Duration
	// SlowPeriod replaces Period while the event stream is reliable. It doubles after each relist
	// that finds no missed event, up to IdlePeriod, and is reset when a pod changes. IdlePeriod
	// thus bounds how long a missed event goes unnoticed. The defaults are 10 and 90 seconds,
	// capped at half of Threshold.
	SlowPeriod, IdlePeriod time.Duration
	// Threshold is the age of the last successful relist at which Healthy fails. The default is 3
	// minutes, as upstream. A value below twice Period makes the node flap.
	Threshold time.Duration
	// InspectTimeout bounds the inspection of one pod. After a timeout, the next attempt may take as long
	// as the pod has been failing. The default is 30 seconds.
	InspectTimeout time.Duration
	// MaxDeferral bounds the effect of DeferInspection. The default is 1 second, the relist period
	// of a runtime without events. For an exit it counts from the start of the sync, and for a container's
	// start from the event. The events of a new sandbox and of a container's creation may be deferred ten
	// times as long.
	MaxDeferral time.Duration
	// Inspections limits concurrent inspections. The default is 16, the minimum 2.
	Inspections int
}

func (c Config) withDefaults() Config {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	c.Period = cmp.Or(c.Period, time.Second)
	c.Threshold = cmp.Or(c.Threshold, 3*time.Minute)
	longest := max(c.Threshold/2, c.Period)
	c.SlowPeriod = min(cmp.Or(c.SlowPeriod, max(10*time.Second, c.Period)), longest)
	c.IdlePeriod = max(min(cmp.Or(c.IdlePeriod, 90*time.Second), longest), c.SlowPeriod)
	c.InspectTimeout = cmp.Or(c.InspectTimeout, 30*time.Second)
	c.MaxDeferral = cmp.Or(c.MaxDeferral, time.Second)
	c.Inspections = cmp.Or(c.Inspections, 16)
	c.Inspections = max(c.Inspections, 2)
	return c
}

// A Generator is the pod lifecycle event generator.
type Generator struct {
	cfg     Config
	log     *slog.Logger
	metrics *metrics
	events  chan observed.Event
	inbox   inbox
	health  health
	known   known
}

// New returns a Generator. Call Run to start it. New panics if the metrics are already registered.
func New(cfg Config) *Generator {
	cfg = cfg.withDefaults()
	g := &Generator{
		cfg:    cfg,
		log:    cfg.Log,
		events: make(chan observed.Event), // unbuffered; Run's outbox queues the events
		inbox:  newInbox(),
		health: newHealth(cfg.Threshold),
		known:  newKnown(),
	}
	g.health.name = g.known.name
	g.metrics = newMetrics(g)
	return g
}

// Events returns the channel on which Run sends an event for each changed pod. It supports one
// receiver and is never closed.
func (g *Generator) Events() <-chan observed.Event { return g.events }

// Trigger requests an inspection of a pod that starts after this call, typically after a sync. It
// does not block. The cache reflects the inspection; an event is sent only if the pod changed.
func (g *Generator) Trigger(uid types.UID) { g.inbox.request(uid) }

// NotifyExit has the effect of a stream event for the exit of one of a pod's containers. It does not block.
func (g *Generator) NotifyExit(uid types.UID) { g.inbox.markStreamed(uid, urgent) }

// DeferInspection announces that the caller is about to change a pod and will call Trigger
// afterwards. Until then, within the bounds of Config.MaxDeferral, stream events for the pod cause no
// inspection. It does not block.
func (g *Generator) DeferInspection(uid types.UID) { g.inbox.deferInspection(uid) }

// Pods returns the runtime's known pods, sorted by UID. It is empty before the first relist.
func (g *Generator) Pods() []observed.Pod { return g.known.all() }
