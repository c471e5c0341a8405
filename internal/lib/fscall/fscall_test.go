package fscall

import (
	"context"
	"errors"
	"io/fs"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const timeout = 5 * time.Second

// A share blocks its reads until it is resumed.
type share struct {
	resumed chan struct{}
	reads   atomic.Int32
}

func newShare() *share { return &share{resumed: make(chan struct{})} }

func (s *share) read() (string, error) {
	s.reads.Add(1)
	<-s.resumed
	return "data", nil
}

func (s *share) resume() {
	close(s.resumed)
	synctest.Wait()
}

func TestAwait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if _, err := Await(t.Context(), func() (int, error) { return 0, fs.ErrNotExist }); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("got %v, want the error of the call", err)
		}

		s := newShare()
		errStopped := errors.New("stopped")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Hour, errStopped)
		defer cancel()
		for range 2 {
			if _, err := Await(ctx, s.read); !errors.Is(err, errStopped) {
				t.Errorf("got %v, want the cause of the context", err)
			}
		}
		s.resume()
		if got := s.reads.Load(); got != 1 {
			t.Errorf("got %d reads, want none after the context is done", got)
		}
	})
}

func TestHungKeyCostsOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		s := newShare()
		start := time.Now()
		for range 3 {
			if _, err := Do(t.Context(), &tracker, "share", timeout, s.read); !errors.Is(err, ErrTimeout) {
				t.Errorf("got %v, want %v", err, ErrTimeout)
			}
		}
		if took := time.Since(start); took != timeout || s.reads.Load() != 1 {
			t.Errorf("three attempts took %v and %d reads, want %v and one", took, s.reads.Load(), timeout)
		}
		if got, err := Do(t.Context(), &tracker, "disk", timeout, func() (int, error) { return 1, nil }); got != 1 || err != nil {
			t.Errorf("another key: got %d, %v", got, err)
		}

		s.resume()
		if got, err := Do(t.Context(), &tracker, "share", timeout, s.read); got != "data" || err != nil {
			t.Errorf("after the share has resumed: got %q, %v", got, err)
		}
		if len(tracker.deadlines) != 0 {
			t.Errorf("finished calls are still recorded: %v", tracker.deadlines)
		}
	})
}

func TestCallOfCancelledCallerCountsAsHung(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		s := newShare()
		defer s.resume()
		for range 100 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := Do(ctx, &tracker, "share", timeout, s.read)
			cancel()
			if err == nil {
				t.Fatal("a hung read succeeded")
			}
		}
		if got := s.reads.Load(); got != 5 {
			t.Errorf("got %d blocked reads, want the 5 that began within the timeout", got)
		}
	})
}

func TestAcquireReleasesOnlyLateResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		var released atomic.Int32
		release := func(string) { released.Add(1) }
		s := newShare()
		failLate := func() (string, error) {
			<-s.resumed
			return "", fs.ErrNotExist
		}
		for key, call := range map[string]func() (string, error){"succeeds": s.read, "fails": failLate} {
			if _, err := Acquire(t.Context(), &tracker, key, timeout, call, release); !errors.Is(err, ErrTimeout) {
				t.Errorf("%s: got %v, want %v", key, err, ErrTimeout)
			}
		}
		s.resume()
		if _, err := Acquire(t.Context(), &tracker, "succeeds", timeout, s.read, release); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		if got := released.Load(); got != 1 {
			t.Errorf("%d results were released, want 1", got)
		}
	})
}

func TestKeyThatFailsLateCostsOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		for _, step := range []struct {
			name            string
			takes, wantWait time.Duration
			err             error
		}{
			{"the disk is absent", 90 * time.Second, timeout, fs.ErrNotExist},
			{"it is still absent", 90 * time.Second, timeout / retryDivisor, fs.ErrNotExist},
			{"it is back, and slow", time.Second, timeout / retryDivisor, nil},
			{"it is known to be back", time.Second, time.Second, nil},
		} {
			start := time.Now()
			_, _ = Do(t.Context(), &tracker, "automount", timeout, func() (int, error) {
				time.Sleep(step.takes)
				return 0, step.err
			})
			if got := time.Since(start); got != step.wantWait {
				t.Errorf("%s: waited %v, want %v", step.name, got, step.wantWait)
			}
			time.Sleep(step.takes)
		}
	})
}
