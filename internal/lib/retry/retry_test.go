package retry

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoff(t *testing.T) {
	for _, test := range []struct {
		attempt     int
		base, limit time.Duration
		want        time.Duration
	}{
		{1, time.Second, time.Minute, time.Second},
		{2, time.Second, time.Minute, 2 * time.Second},
		{6, time.Second, time.Minute, 32 * time.Second},
		{7, time.Second, time.Minute, time.Minute},
		{1, time.Minute, time.Second, time.Second},
		{math.MaxInt, time.Millisecond, math.MaxInt64, math.MaxInt64},
		{math.MaxInt, time.Millisecond, 10 * time.Second, 10 * time.Second},
	} {
		if got := Backoff(test.attempt, test.base, test.limit); got != test.want {
			t.Errorf("after %d failures from %v to %v: got %v, want %v", test.attempt, test.base, test.limit, got, test.want)
		}
	}
}

func TestJitteredBackoff(t *testing.T) {
	seconds := map[time.Duration]bool{}
	for range 1000 {
		delay := JitteredBackoff(20, time.Second, 10*time.Second)
		if delay < 5*time.Second || delay > 10*time.Second {
			t.Fatalf("got %v, want between half of the limit and the limit", delay)
		}
		seconds[delay.Truncate(time.Second)] = true
	}
	if len(seconds) < 5 {
		t.Errorf("the delays fall into %d different seconds, want all 5", len(seconds))
	}
	if got := Jitter(0); got != 0 {
		t.Errorf("Jitter(0) = %v, want 0", got)
	}
}

func TestSleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		if !Sleep(t.Context(), time.Second) || time.Since(began) != time.Second {
			t.Errorf("slept for %v, want a second", time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began = time.Now()
		if Sleep(ctx, time.Hour) || time.Since(began) != time.Second {
			t.Errorf("slept for %v, want it to return when ctx is done", time.Since(began))
		}
	})
}
