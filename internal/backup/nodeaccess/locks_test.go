package nodeaccess

import (
	"context"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// TestOverlappingRunsDoNotStarveMaintenance starts a run every minute, and each takes longer than that.
func TestOverlappingRunsDoNotStarveMaintenance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), runLock)
		work := func(name string, how int) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			lock, err := awaitInTurn(ctx, path, how, func() {})
			if err != nil {
				t.Errorf("%s: %v", name, err)
				return
			}
			time.Sleep(90 * time.Second)
			if err := lock.Close(); err != nil {
				t.Error(err)
			}
		}

		var all sync.WaitGroup
		defer all.Wait()
		for minute := range 10 {
			all.Go(func() { work("a run", unix.LOCK_SH) })
			if minute == 2 {
				all.Go(func() { work("the maintenance", unix.LOCK_EX) })
			}
			time.Sleep(time.Minute)
		}
	})
}
