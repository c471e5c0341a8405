package localapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"k8s.io/apiserver/pkg/admission"
	core "k8s.io/kubernetes/pkg/apis/core"

	"github.com/holdfast-dev/holdfast/internal/kube/eventtext"
)

// eventBytesPerHour is what the limited users of one namespace may write as Events, which is about
// 5,000 ordinary ones. An Event expires an hour after its last write, so they store twice that at most.
const eventBytesPerHour = 4 << 20

// eventLimitPlugin keeps a namespace from filling the store with Events. No ResourceQuota counts them,
// and the API accepts a message of 1 MiB.
type eventLimitPlugin struct {
	administrators

	kubelet  string   // user name
	limiters sync.Map // by namespace
}

func (*eventLimitPlugin) Handles(op admission.Operation) bool {
	return op == admission.Create || op == admission.Update
}

// Admit shortens the message of any writer, because the controllers quote limited users' fields.
func (*eventLimitPlugin) Admit(_ context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	// The API validates an Event with a time: its message is short, and cannot change.
	if event, ok := a.GetObject().(*core.Event); ok && event.EventTime.IsZero() {
		event.Message = eventtext.Shorten(event.Message)
	}
	return nil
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
	encoded, err := json.Marshal(event)
	if err != nil {
		return fmt.Errorf("measure the event: %w", err)
	}

	perSecond := rate.Limit(eventBytesPerHour / time.Hour.Seconds())
	limiter, _ := p.limiters.LoadOrStore(a.GetNamespace(), rate.NewLimiter(perSecond, eventBytesPerHour))
	if !limiter.(*rate.Limiter).AllowN(time.Now(), len(encoded)) {
		return admission.NewForbidden(a, fmt.Errorf("a namespace can write %d MiB of events per hour; write fewer or shorter ones", eventBytesPerHour>>20))
	}
	return nil
}
