package localapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/admission"
	core "k8s.io/kubernetes/pkg/apis/core"
	coreconversion "k8s.io/kubernetes/pkg/apis/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// The limited users of one namespace may write eventsPerHour Events. An Event counts once for each eventBytes that it
// takes in the store. It expires an hour after its last write, so they store twice that at most.
const (
	eventsPerHour = 5000
	eventBytes    = 2 << 10
)

// maxEventMessage is the length of the longest message in bytes. It has room for the 10 KiB of a probe's output.
const maxEventMessage = 16 << 10

// eventLimitPlugin keeps a namespace from filling the store with Events. No ResourceQuota counts them,
// and the API accepts a message of 1 MiB.
type eventLimitPlugin struct {
	administrators

	kubelet string // user name
	budgets *eventBudgets
}

func (*eventLimitPlugin) Handles(op admission.Operation) bool {
	return op == admission.Create || op == admission.Update
}

// Admit shortens the message of any writer, because the controllers quote limited users' fields.
func (*eventLimitPlugin) Admit(_ context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	// The API validates an Event with a time: its message is short, and cannot change.
	if event, ok := a.GetObject().(*core.Event); ok && event.EventTime.IsZero() {
		event.Message = shortenMessage(event.Message)
	}
	return nil
}

// shortenMessage removes the middle of a long message. The end often has the cause.
func shortenMessage(message string) string {
	if len(message) <= maxEventMessage {
		return message
	}
	const gap = "…"
	const part = (maxEventMessage - len(gap)) / 2
	return strings.ToValidUTF8(message[:part]+gap+message[len(message)-part:], "")
}

// Validate limits the Events of limited users.
func (p *eventLimitPlugin) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	event, ok := a.GetObject().(*core.Event) // also for the group events.k8s.io
	if !ok || a.GetUserInfo().GetName() == p.kubelet || p.isAdministrator(ctx, a) {
		return nil
	}
	if len(event.Finalizers) > 0 {
		return admission.NewForbidden(a, errors.New("metadata.finalizers would keep the event from expiring; remove that field"))
	}
	var stored corev1.Event
	if err := coreconversion.Convert_core_Event_To_v1_Event(event, &stored, nil); err != nil {
		return fmt.Errorf("measure the event: %w", err)
	}
	if !p.budgets.spend(a.GetNamespace(), 1+stored.Size()/eventBytes, time.Now()) {
		return admission.NewForbidden(a, fmt.Errorf("a namespace can write %d events of up to %d KiB per hour; write fewer or shorter ones", eventsPerHour, eventBytes>>10))
	}
	return nil
}

// eventBudgets tracks the namespaces that have written Events in the last hour. The zero value is ready, and safe for
// concurrent use.
type eventBudgets struct {
	mu          sync.Mutex
	byNamespace map[string]*eventBudget
}

type eventBudget struct {
	limiter                  *rate.Limiter
	lastWrite, lastRejection time.Time
}

// spend reports whether a namespace may write that many Events.
func (b *eventBudgets) spend(namespace string, events int, now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byNamespace == nil {
		b.byNamespace = map[string]*eventBudget{}
	}
	budget := b.byNamespace[namespace]
	if budget == nil {
		// After an hour, a budget is as good as new.
		maps.DeleteFunc(b.byNamespace, func(_ string, old *eventBudget) bool { return now.Sub(old.lastWrite) > time.Hour })
		budget = &eventBudget{limiter: rate.NewLimiter(rate.Every(time.Hour/eventsPerHour), eventsPerHour)}
		b.byNamespace[namespace] = budget
	}

	budget.lastWrite = now
	allowed := budget.limiter.AllowN(now, events)
	if !allowed {
		budget.lastRejection = now
	}
	return allowed
}

// exceeded returns the namespaces whose Events were rejected in the last hour, sorted.
func (b *eventBudgets) exceeded(now time.Time) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(b.byNamespace)), func(namespace string) bool {
		return now.Sub(b.byNamespace[namespace].lastRejection) > time.Hour
	})
}

// RejectedEvents returns a warning for each namespace that has exceeded its limit of Events in the last hour.
func (s *Server) RejectedEvents() []health.Problem {
	var problems []health.Problem
	for _, namespace := range s.eventBudgets.exceeded(time.Now()) {
		problems = append(problems, health.Problem{
			Code: health.EventsRejected, Severity: health.Warning, Object: health.Object{Kind: "Namespace", Name: namespace},
			Message: fmt.Sprintf("some Events were rejected, because limited users can write %d per hour in a namespace", eventsPerHour),
			Hint:    "find the program that writes most of the namespace's Events, and correct the cause that they name",
		})
	}
	return problems
}
