package notify

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestReaderWaitsForSkippedUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewReaders(time.Minute)
		began := time.Now()
		r.Read(t.Context())
		if time.Since(began) != 0 {
			t.Error("a reader waited although nothing was skipped")
		}
		if !r.Skip() {
			t.Fatal("an update without readers was not skipped")
		}

		var readers sync.WaitGroup
		for range 3 {
			readers.Go(func() { r.Read(t.Context()) })
		}
		<-r.Waiting()
		if r.Skip() {
			t.Error("an update was skipped while readers wait")
		}
		time.Sleep(time.Second)
		r.Updated()
		readers.Wait()
		if got := time.Since(began); got != time.Second {
			t.Errorf("the readers waited for %v, want the second that the update took", got)
		}
		if !r.Skip() {
			t.Error("the next update was not skipped")
		}
	})
}

func TestReaderGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewReaders(time.Minute)
		r.Skip()
		began := time.Now()
		r.Read(t.Context())
		if got := time.Since(began); got != time.Minute {
			t.Errorf("waited for %v, want the timeout", got)
		}
		r.Updated()
		select {
		case <-r.Waiting():
			t.Error("a request that was served is still signaled")
		default:
		}
	})
}

func TestWatcherPreventsSkipping(t *testing.T) {
	r := NewReaders(time.Minute)
	stop := r.Watch(t.Context())
	if r.Skip() {
		t.Error("an update was skipped during a watch")
	}
	stop()
	if !r.Skip() {
		t.Error("an update was not skipped after the watch")
	}
	if (*Readers)(nil).Skip() {
		t.Error("a nil Readers skipped an update")
	}
}
