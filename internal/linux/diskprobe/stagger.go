package diskprobe

import (
	"sync"
	"time"
)

// staggered calls work for 0 to n-1 and waits for all calls. Each starts when the previous one has
// finished or turned out to be slow: healthy volumes share one thread, and unresponsive ones time
// out concurrently.
func staggered(n int, work func(i int)) {
	const slow = 10 * time.Millisecond
	var wg sync.WaitGroup
	defer wg.Wait()
	timer := time.NewTimer(slow)
	defer timer.Stop()
	for i := range n {
		done := make(chan struct{})
		wg.Go(func() {
			defer close(done)
			work(i)
		})
		timer.Reset(slow)
		select {
		case <-done:
		case <-timer.C:
		}
	}
}
