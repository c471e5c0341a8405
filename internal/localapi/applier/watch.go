package applier

import (
	"context"
	"fmt"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// A trigger selects the watch events that cause a reconcile.
type trigger int

const (
	managedFields trigger = iota // a managed object is deleted or its fingerprint changes
	deletion                     // any object is deleted
	anyChange
)

type watchKey struct {
	gvr schema.GroupVersionResource
	on  trigger
}

// A watchSet runs one goroutine for each watch, and notifies changed.
type watchSet struct {
	client  metadata.Interface
	cfg     Config
	changed notify.Signal

	cancel  map[watchKey]context.CancelFunc
	running sync.WaitGroup
}

// update starts and stops watches so that exactly those in keys run.
func (s *watchSet) update(ctx context.Context, keys map[watchKey]bool) {
	next := make(map[watchKey]context.CancelFunc, len(keys))
	for key, cancel := range s.cancel {
		if keys[key] {
			next[key] = cancel
		} else {
			cancel()
		}
	}
	for key := range keys {
		if next[key] == nil {
			ctx, cancel := context.WithCancel(ctx)
			next[key] = cancel
			s.running.Go(func() { s.run(ctx, key) })
		}
	}
	s.cancel = next
}

// stop stops all watches and waits for their goroutines.
func (s *watchSet) stop() {
	for _, cancel := range s.cancel {
		cancel()
	}
	s.running.Wait()
}

func (s *watchSet) run(ctx context.Context, key watchKey) {
	var opts metav1.ListOptions
	if key.on == managedFields {
		opts.LabelSelector = Label
	}
	for attempt := 1; ; attempt++ {
		w, err := s.client.Resource(key.gvr).Watch(ctx, opts)
		if err == nil {
			attempt = 1
			s.changed.Notify() // covers the time without a watch
			s.consume(w, key.on)
		} else {
			s.cfg.Log.Debug("cannot watch a resource", "resource", key.gvr.Resource, "err", err)
		}
		if !retry.Sleep(ctx, retry.Backoff(attempt, s.cfg.Retry, s.cfg.MaxRetry)) {
			return
		}
	}
}

// consume reads events until the watch ends, which it also does on cancellation.
func (s *watchSet) consume(w watch.Interface, on trigger) {
	defer w.Stop()
	fields := map[types.UID]string{}
	for event := range w.ResultChan() {
		obj, ok := event.Object.(*object)
		switch {
		case !ok: // an error, such as a compacted revision
			return
		case event.Type == watch.Deleted || on == anyChange:
			delete(fields, obj.UID)
			s.changed.Notify()
		case on == managedFields && fields[obj.UID] != fingerprint(obj):
			fields[obj.UID] = fingerprint(obj)
			s.changed.Notify()
		}
	}
}

// fingerprint changes with everything in a managed object that a reconcile acts on.
func fingerprint(obj *object) string {
	return fmt.Sprint(ownedFields(obj), obj.DeletionTimestamp != nil, Exempt(obj))
}
