package notify

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTickerIsAligned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		midnight := time.Now()
		time.Sleep(3 * time.Second)
		ticker := NewTicker(10 * time.Second)
		expect := func(want time.Duration) {
			t.Helper()
			if got := (<-ticker.C).Sub(midnight); got != want {
				t.Errorf("tick at %v, want %v", got, want)
			}
		}
		expect(10 * time.Second)
		expect(20 * time.Second)

		time.Sleep(35 * time.Second) // a slow receiver gets one of the ticks that it missed
		expect(30 * time.Second)
		expect(60 * time.Second)

		ticker.Stop()
		select {
		case <-ticker.C:
			t.Error("a stopped Ticker ticked")
		case <-time.After(time.Hour):
		}
	})
}
