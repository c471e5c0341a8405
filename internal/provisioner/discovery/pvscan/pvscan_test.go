package pvscan

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestScansAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lists atomic.Int32
		responses := make(chan error)
		client := fakewatch.NewClientset()
		client.PrependReactor("list", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
			lists.Add(1)
			return true, &v1.PersistentVolumeList{Items: make([]v1.PersistentVolume, 1)}, <-responses
		})
		shared := NewShared(client, Filter{Match: func(*v1.PersistentVolume) bool { return true }})
		testkit.Run(t, func(ctx context.Context) error {
			shared.Run(ctx)
			return nil
		})
		var callers sync.WaitGroup
		call := func(since time.Time, wantErr error) {
			callers.Go(func() {
				found, err := shared.Since(t.Context(), since)
				if !errors.Is(err, wantErr) {
					t.Errorf("got the error %v, want %v", err, wantErr)
				}
				if err == nil && len(found) != 1 {
					t.Errorf("got %d PVs, want one", len(found))
				}
			})
			synctest.Wait()
		}
		wantLists := func(want int32) {
			t.Helper()
			callers.Wait()
			if got := lists.Load(); got != want {
				t.Errorf("%d lists, want %d", got, want)
			}
		}

		// Callers that need a newer result than the running scan's share the next scan.
		start := time.Now()
		call(start, nil)
		time.Sleep(time.Second)
		call(start, nil)
		for range 10 {
			call(time.Now(), nil)
		}
		responses <- nil
		responses <- nil
		wantLists(2)

		// A finished scan serves those for whom it is new enough.
		call(start, nil)
		wantLists(2)

		// A failed scan serves no retry.
		time.Sleep(time.Second)
		later, down := time.Now(), errors.New("connection refused")
		call(later, down)
		responses <- down
		wantLists(3)
		call(later, nil)
		responses <- nil
		wantLists(4)
	})
}
