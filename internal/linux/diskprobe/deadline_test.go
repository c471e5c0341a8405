package diskprobe

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestDeadVolumesCostOneDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &callTracker{timeout: 5 * time.Second}
		answer := make(chan struct{})
		var started, discarded atomic.Int32
		scan := func(want error) {
			staggered(20, func(i int) {
				_, err := withTimeout(t.Context(), c, fmt.Sprint(i), func() (int, error) {
					started.Add(1)
					<-answer
					return i, nil
				}, func(int) { discarded.Add(1) })
				if !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			})
		}
		start := time.Now()
		scan(ErrTimeout)
		scan(ErrTimeout)
		if took := time.Since(start); took > 6*time.Second || started.Load() != 20 {
			t.Errorf("two scans took %v and %d goroutines, want one deadline and 20", took, started.Load())
		}
		close(answer)
		synctest.Wait()
		scan(nil)
		if got := discarded.Load(); got != 20 {
			t.Errorf("%d late results were discarded, want 20", got)
		}
	})
}
