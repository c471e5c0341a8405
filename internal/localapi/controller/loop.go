// Package controller runs a controller that looks at everything again whenever
// something that matters has changed: the loop that our own controllers share.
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
	firstRetry = time.Second
	maxRetry   = 10 * time.Second
)

// A Loop says what is looked at, and how. All but Predicate is required.
type Loop struct {
	// What is done, for people, as in "bind pods".
	Name string
	Log  *slog.Logger // gets failures (warn)
	// Informers are watched; the caller starts them.
	Informers []cache.SharedIndexInformer
	// Predicate reports whether an update may change what a pass does. nil: each may.
	Predicate func(before, after any) bool
	// Reconcile does what is to do now. It is called by one goroutine at a time, and
	// again after a pause if it fails.
	Reconcile func(ctx context.Context) error
}

// Run makes a pass once the informers are filled, one after each change, and
// returns ctx's error when ctx is done. Changes during a pass lead to one more.
func (l Loop) Run(ctx context.Context) error {
	bell := notify.NewSignal()
	changed := cache.ResourceEventHandlerFuncs{
		AddFunc:    func(any) { bell.Notify() },
		DeleteFunc: func(any) { bell.Notify() },
		UpdateFunc: func(before, after any) {
			if l.Predicate == nil || l.Predicate(before, after) {
				bell.Notify()
			}
		},
	}
	var synced []cache.InformerSynced
	for _, informer := range l.Informers {
		handler, err := informer.AddEventHandler(changed)
		if err != nil {
			return fmt.Errorf("%s: watch: %w", l.Name, err)
		}
		defer func() { _ = informer.RemoveEventHandler(handler) }() // fails for no handler of ours
		synced = append(synced, handler.HasSynced)
	}
	if !cache.WaitForCacheSync(ctx.Done(), synced...) {
		return ctx.Err()
	}
	for failures := 0; ; {
		var again <-chan time.Time
		if err := l.Reconcile(ctx); err == nil {
			failures = 0
		} else if ctx.Err() == nil {
			failures++
			l.Log.Warn("a pass failed; trying again", "err", fmt.Errorf("%s: %w", l.Name, err))
			again = time.After(retry.Backoff(failures, firstRetry, maxRetry))
		}
		select {
		case <-bell:
		case <-again:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
