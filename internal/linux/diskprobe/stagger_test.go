package diskprobe

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

func TestDeadVolumesCostOneDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls fscall.Tracker
		answer := make(chan struct{})
		var started atomic.Int32
		scan := func(want error) {
			staggered(20, func(i int) {
				_, err := fscall.Do(t.Context(), &calls, fmt.Sprint(i), 5*time.Second, func() (int, error) {
					started.Add(1)
					<-answer
					return i, nil
				})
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
	})
}
