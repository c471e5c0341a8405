package scrape

import (
	"context"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

const (
	component = "metrics-server"
	// queueSize is enough for a tenth of the largest cluster to fail at once.
	queueSize = 500
	// eventInterval is the shortest time between two events.
	eventInterval = 200 * time.Millisecond
	eventTimeout  = 10 * time.Second
	// forbiddenBackoff is how long events are disabled after RBAC rejects one.
	forbiddenBackoff = 10 * time.Minute
)

type creator interface {
	Create(ctx context.Context, path string, object any) error
}

// An EventRecorder sends node events to one API server. Delivery is best effort: events are dropped
// if the queue is full or the API server is unavailable.
type EventRecorder struct {
	api   creator
	log   *slog.Logger
	queue chan *corev1.Event // never closed
}

// NewEventRecorder returns an EventRecorder. It sends nothing until Run is called.
func NewEventRecorder(api creator, log *slog.Logger) *EventRecorder {
	return &EventRecorder{api, log, make(chan *corev1.Event, queueSize)}
}

// Record queues an event. It never blocks and is safe for concurrent use.
func (r *EventRecorder) Record(node *store.Target, eventType, reason, message string) {
	now := metav1.Now()
	event := &corev1.Event{
		TypeMeta:       metav1.TypeMeta{APIVersion: "v1", Kind: "Event"},
		ObjectMeta:     metav1.ObjectMeta{GenerateName: node.Name + "-"},
		InvolvedObject: corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID},
		Source:         corev1.EventSource{Component: component}, ReportingController: component,
		Type: eventType, Reason: reason, Message: message, FirstTimestamp: now, LastTimestamp: now, Count: 1,
	}
	select {
	case r.queue <- event:
	default:
	}
}

// Run sends events until ctx is done. It returns nil.
func (r *EventRecorder) Run(ctx context.Context) error {
	var offUntil time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case event := <-r.queue:
			if time.Now().Before(offUntil) {
				continue
			}
			if err := r.send(ctx, event); apierrors.IsForbidden(err) {
				offUntil = time.Now().Add(forbiddenBackoff)
				r.log.Warn(`node events are disabled: allow this server to "create" "events" in the namespace default`)
			} else if err != nil {
				r.log.Debug("dropped an event", "node", event.InvolvedObject.Name, "err", err)
			}
			retry.Sleep(ctx, eventInterval)
		}
	}
}

func (r *EventRecorder) send(ctx context.Context, event *corev1.Event) error {
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	return r.api.Create(ctx, "/api/v1/namespaces/default/events", event)
}
