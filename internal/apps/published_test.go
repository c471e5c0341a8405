package apps

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestPublishedValueIsAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPublished[int]()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if got, err := p.get(ctx); err == nil {
			t.Errorf("got %d before the first value", got)
		}

		time.AfterFunc(time.Minute, func() { p.set(1) })
		for want := 1; want <= 2; want++ {
			if got, err := p.get(t.Context()); got != want || err != nil {
				t.Errorf("got %d, %v, want %d", got, err, want)
			}
			p.set(2)
		}
	})
}
