package drain

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestShare(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		name    string
		timeout time.Duration // 0 for no deadline
		periods []time.Duration
		want    time.Duration // the grace period of the first group
	}{
		{"no deadline", 0, []time.Duration{3600 * s, 3600 * s}, 3600 * s},
		{"all periods fit", 300 * s, []time.Duration{30 * s, 30 * s}, 30 * s},
		{"one group gets all but the cleanup", 300 * s, []time.Duration{600 * s}, 290 * s},
		{"a later group keeps its short period", 300 * s, []time.Duration{600 * s, 30 * s}, 260 * s},
		{"long periods get equal parts", 310 * s, []time.Duration{600 * s, 600 * s, 600 * s}, 100 * s},
		{"a short timeout reserves less", 12 * s, []time.Duration{30 * s}, 9 * s},
		{"a deadline in the past", -s, []time.Duration{30 * s, 30 * s}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx := t.Context()
				if c.timeout != 0 {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, c.timeout)
					defer cancel()
				}
				if got := min(c.periods[0], graceLimit(ctx, c.periods)); got != c.want {
					t.Errorf("got %v, want %v", got, c.want)
				}
			})
		})
	}
}
