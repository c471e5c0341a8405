package applier

import (
	"context"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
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

// runWatch watches one resource until ctx is done, and wakes Run at the events that key.on selects.
func (a *Applier) runWatch(ctx context.Context, key watchKey) {
	fingerprints := map[types.UID]string{}
	cfg := listwatch.Config[*object]{
		Source:  listwatch.Typed[*object](a.metadata.Resource(key.gvr)),
		Backoff: func(failures int, _ error) time.Duration { return retry.Backoff(failures, a.cfg.Retry, a.cfg.MaxRetry) },
		Report: func(err error) {
			if err != nil {
				a.cfg.Log.Debug("cannot watch a resource", "resource", key.gvr.Resource, "err", err)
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
				a.wake.Notify() // covers the time without a watch
			},
			OnPut: func(obj *object) {
				if key.on == anyChange {
					a.wake.Notify()
				} else if key.on == managedFields && fingerprints[obj.UID] != fingerprint(obj) {
					fingerprints[obj.UID] = fingerprint(obj)
					a.wake.Notify()
				}
			},
			OnDelete: func(obj *object) {
				delete(fingerprints, obj.UID)
				a.wake.Notify()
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
