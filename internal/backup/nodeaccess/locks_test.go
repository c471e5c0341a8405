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

func TestWaitingMaintenanceLetsRunsPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), runLock)
		slowUpload, err := awaitInTurn(t.Context(), path, unix.LOCK_SH, func() {})
		if err != nil {
			t.Fatal(err)
		}
		var maintenance sync.WaitGroup
		maintenance.Go(func() {
			lock, err := awaitInTurn(t.Context(), path, unix.LOCK_EX, func() {})
			if err != nil {
				t.Errorf("the maintenance: %v", err)
				return
			}
			_ = lock.Close()
		})
		defer maintenance.Wait()
		defer func() { _ = slowUpload.Close() }()
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), maxTurn+time.Second)
		defer cancel()
		run, err := awaitInTurn(ctx, path, unix.LOCK_SH, func() {})
		if err != nil {
			t.Fatalf("a later run: %v", err)
		}
		_ = run.Close()
	})
}
