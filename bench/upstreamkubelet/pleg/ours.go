package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/pleg"
)

// ours is Holdfast's generator over a machine. Its lists block at a gate, so that each can be timed
// separately.
type ours struct {
	*machine
	generator *pleg.Generator
	waits     chan struct{} // a list is blocked
	gate      chan struct{} // releases the list
	ended     chan error
	cancel    context.CancelFunc
}

func newOurs(ctx context.Context, m *machine) *ours {
	o := &ours{machine: m, waits: make(chan struct{}), gate: make(chan struct{}), ended: make(chan error, 1)}
	ctx, o.cancel = context.WithCancel(ctx)
	o.generator = pleg.New(pleg.Config{Runtime: o, Cache: observed.NewCache(), Period: time.Nanosecond})
	go func() { o.ended <- o.generator.Run(ctx) }()
	<-o.waits
	o.relist(len(m.uids)) // everything is new
	return o
}

func (o *ours) close() error {
	o.cancel()
	return <-o.ended
}

// renew releases the blocked list. That list started before the inspections that followed the
// previous one, so its result may be stale and is discarded. The next list, which then blocks, is
// fresh.
func (o *ours) renew() {
	o.gate <- struct{}{}
	<-o.waits
}

// relist releases one list and returns when it and its events have been processed.
func (o *ours) relist(events int) {
	o.gate <- struct{}{}
	waits := o.waits
	for events > 0 || waits != nil {
		select {
		case <-o.generator.Events():
			events--
		case <-waits:
			waits = nil
		}
	}
}

// Pods implements the generator's runtime interface.
func (o *ours) Pods(ctx context.Context) ([]observed.Pod, error) {
	for _, step := range []func() bool{
		func() bool {
			select {
			case o.waits <- struct{}{}:
				return true
			case <-ctx.Done():
				return false
			}
		},
		func() bool {
			select {
			case <-o.gate:
				return true
			case <-ctx.Done():
				return false
			}
		},
	} {
		if !step() {
			return nil, ctx.Err()
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.listed), nil
}

// Inspect implements the generator's runtime interface.
func (o *ours) Inspect(ctx context.Context, uid types.UID) (*observed.Status, error) {
	if err := o.wait(ctx); err != nil {
		return nil, fmt.Errorf("inspect pod %s: %w", uid, err)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.inspected[uid], nil
}

// Events implements the generator's runtime interface. This runtime has no event stream.
func (*ours) Events(context.Context, func(*runtimeapi.ContainerEventResponse)) error {
	return observed.ErrNoEvents
}
