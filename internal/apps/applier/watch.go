package applier

import (
	"context"
	"fmt"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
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

// run watches one resource until ctx is done, and notifies changed of the events that key.on selects.
func (s *watchSet) run(ctx context.Context, key watchKey) {
	fingerprints := map[types.UID]string{}
	cfg := listwatch.Config[*object]{
		Source:  listwatch.Typed[*object](s.client.Resource(key.gvr)),
		Backoff: func(failures int, _ error) time.Duration { return retry.Backoff(failures, s.cfg.Retry, s.cfg.MaxRetry) },
		Report: func(err error) {
			if err != nil {
				s.cfg.Log.Debug("cannot watch a resource", "resource", key.gvr.Resource, "err", err)
			}
		},
		Sink: &listwatch.Funcs[*object]{
			OnReplace: func(objects []*object) {
				clear(fingerprints)
				if key.on == managedFields {
					for _, obj := range objects {
						fingerprints[obj.UID] = fingerprint(obj)
					}
				}
				s.changed.Notify() // covers the time without a watch
			},
			OnPut: func(obj *object) {
				if key.on == anyChange {
					s.changed.Notify()
				} else if key.on == managedFields && fingerprints[obj.UID] != fingerprint(obj) {
					fingerprints[obj.UID] = fingerprint(obj)
					s.changed.Notify()
				}
			},
			OnDelete: func(obj *object) {
				delete(fingerprints, obj.UID)
				s.changed.Notify()
			},
		},
	}
	if key.on == managedFields {
		cfg.LabelSelector = Label
	}
	listwatch.New(cfg).Run(ctx)
}

// fingerprint changes with everything in a managed object that a reconcile acts on.
func fingerprint(obj *object) string {
	return fmt.Sprint(ownedFields(obj), obj.DeletionTimestamp != nil, Exempt(obj))
}
