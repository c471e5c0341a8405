package slowcall

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestDo(t *testing.T) {
	const s = time.Second
	const timeout, maxAge = 5 * s, time.Minute
	// A read takes place at a time since the start. A call that it starts takes so long, and returns its own number.
	type read struct {
		at, takes time.Duration
		want      int32 // 0 stands for ErrPending
		wantWait  time.Duration
	}
	for name, reads := range map[string][]read{
		"a fast call is awaited":             {{0, s, 1, s}, {10 * s, s, 2, s}},
		"slow calls are one result behind":   {{0, 7 * s, 0, timeout}, {10 * s, 7 * s, 1, 0}, {20 * s, 7 * s, 2, 0}},
		"a running call is not repeated":     {{0, 25 * s, 0, timeout}, {10 * s, s, 0, 0}, {30 * s, 25 * s, 1, 0}, {40 * s, s, 1, 0}, {60 * s, s, 2, 0}},
		"a fast call ends the lag":           {{0, 7 * s, 0, timeout}, {10 * s, s, 1, 0}, {20 * s, s, 3, s}},
		"an old result is not served":        {{0, 7 * s, 0, timeout}, {8*s + maxAge, s, 2, s}},
		"a hung call costs one timeout only": {{0, time.Hour, 0, timeout}, {10 * s, s, 0, 0}, {10 * time.Minute, s, 0, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tracker := NewTracker(maxAge)
				defer tracker.Close()
				var calls atomic.Int32
				start := time.Now()
				for _, r := range reads {
					time.Sleep(time.Until(start.Add(r.at)))
					got, err := Do(t.Context(), tracker, "key", timeout, func(ctx context.Context) (int32, error) {
						n := calls.Add(1)
						select {
						case <-time.After(r.takes):
						case <-ctx.Done():
						}
						return n, ctx.Err()
					})
					waited := time.Since(start) - r.at
					if got != r.want || errors.Is(err, ErrPending) != (r.want == 0) || waited != r.wantWait {
						t.Errorf("at %v: got %d, %v after %v; want %d after %v", r.at, got, err, waited, r.want, r.wantWait)
					}
				}
			})
		})
	}
}

func TestCallOutlivesItsReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker := NewTracker(time.Minute)
		var cancelled atomic.Bool
		hang := func(ctx context.Context) (int, error) {
			<-ctx.Done()
			cancelled.Store(true)
			return 0, ctx.Err()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := Do(ctx, tracker, "hung", time.Hour, hang); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the error of the reader's context", err)
		}

		failed := errors.New("failed")
		if _, err := Do(t.Context(), tracker, "other", time.Second, func(context.Context) (any, error) { return nil, failed }); !errors.Is(err, failed) {
			t.Errorf("another key: got %v, want its own error", err)
		}
		synctest.Wait()
		if cancelled.Load() {
			t.Error("the reader has cancelled the call")
		}

		tracker.Close()
		if _, err := Do(t.Context(), tracker, "new", time.Second, hang); !errors.Is(err, context.Canceled) || !cancelled.Load() {
			t.Errorf("after Close: got %v, cancelled %t; want no running call", err, cancelled.Load())
		}
	})
}
