package notify_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

func TestSlot(t *testing.T) {
	for _, now := range []time.Time{time.Unix(0, 0), time.Unix(1_700_000_003, 5)} {
		keys := map[time.Time]int{}
		for i := range 1200 {
			key := fmt.Sprint("pod-", i)
			at := notify.Slot(key, now, time.Minute)
			if next := notify.Slot(key, at, time.Minute); !at.After(now) || at.Sub(now) > time.Minute || next.Sub(at) != time.Minute {
				t.Fatalf("%s after %v: %v, then %v", key, now, at, next)
			}
			keys[at]++
		}
		for at, n := range keys {
			if n < 70 || n > 130 {
				t.Errorf("%d keys at %v, want a twelfth of 1200", n, at)
			}
		}
	}
}
