package etcdstore

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestCancelManyWatches checks that a client with many watches, such as an operator, can exit
// during a burst of events without stalling the watches of everyone else.
func TestCancelManyWatches(t *testing.T) {
	client := startStore(t, 64<<20).Client()
	t.Cleanup(func() { _ = client.Close() })
	survivor := client.Watch(t.Context(), "/last")

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var watches []clientv3.WatchChan
	for range 2000 {
		watches = append(watches, client.Watch(ctx, "/busy"))
	}
	for range 5 {
		if _, err := client.Put(t.Context(), "/busy", ""); err != nil {
			t.Fatal(err)
		}
	}
	cancel()
	var delivered atomic.Bool
	go func() {
		for _, w := range watches {
			for range w { // drains the channel until it is closed
			}
		}
		if _, err := client.Put(t.Context(), "/last", ""); err == nil {
			delivered.Store(len((<-survivor).Events) == 1)
		}
	}()
	testkit.Eventually(t, "an event on the remaining watch", func() error {
		if !delivered.Load() {
			return errors.New("the watch stream is stalled")
		}
		return nil
	})
}
