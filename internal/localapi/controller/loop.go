// Package controller provides the reconciliation loop of Holdfast's own controllers. One node has
// few objects, so a controller reconciles all of them after any relevant change and needs no work
// queue.
package controller

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	initialBackoff = time.Second
	maxBackoff     = 10 * time.Second
)

// A Loop reconciles whenever an informer reports a change.
type Loop struct {
	// Name describes the work in messages, as in "bind pods".
	Name string
	Log  *slog.Logger // receives failures (warn)
	// Informers are the sources of changes. The caller starts them.
	Informers []cache.SharedIndexInformer
	// Predicate reports whether an update needs a reconciliation. nil: every update does.
	Predicate func(before, after any) bool
	// Trigger causes a reconciliation without a change. May be nil.
	Trigger notify.Signal
	// Reconcile is never called concurrently. After an error it is retried with backoff.
	Reconcile func(ctx context.Context) error
}

// Run reconciles once the informers have synced and after each change, until ctx is done, and
// returns ctx's error. Changes during a reconciliation cause one more.
func (l Loop) Run(ctx context.Context) error {
	dirty := notify.NewSignal()
	changed := cache.ResourceEventHandlerFuncs{
		AddFunc:    func(any) { dirty.Notify() },
		DeleteFunc: func(any) { dirty.Notify() },
		UpdateFunc: func(before, after any) {
			if l.Predicate == nil || l.Predicate(before, after) {
				dirty.Notify()
			}
		},
	}
	var synced []cache.InformerSynced
	for _, informer := range l.Informers {
		handler, err := informer.AddEventHandler(changed)
		if err != nil {
			return fmt.Errorf("%s: watch: %w", l.Name, err)
		}
		defer func() { _ = informer.RemoveEventHandler(handler) }() // fails only for a foreign handler
		synced = append(synced, handler.HasSynced)
	}

	if !cache.WaitForCacheSync(ctx.Done(), synced...) {
		return ctx.Err()
	}
	failures := 0
	for {
		var backoff <-chan time.Time
		if err := l.Reconcile(ctx); err == nil {
			failures = 0
		} else if ctx.Err() == nil {
			failures++
			l.Log.Warn("reconciliation failed; will retry", "err", fmt.Errorf("%s: %w", l.Name, err))
			backoff = time.After(retry.Backoff(failures, initialBackoff, maxBackoff))
		}
		select {
		case <-dirty:
		case <-l.Trigger:
		case <-backoff:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
