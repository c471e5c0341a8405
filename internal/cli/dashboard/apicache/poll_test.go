package apicache

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

func TestGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		down, forbidden := errors.New("down"), apierrors.NewForbidden(schema.GroupResource{}, "", errors.New("no role"))
		done, cancel := context.WithCancel(t.Context())
		cancel()
		var p Poller
		for i, step := range []struct {
			wait      time.Duration
			cacheOnly bool
			fetch     int
			fetchErr  error
			want      int
			wantErr   error
		}{
			{fetch: 1, want: 1},
			{wait: time.Second, fetch: 2, want: 1},
			{wait: time.Minute, cacheOnly: true, fetch: 2, want: 1},
			{fetchErr: down, want: 1, wantErr: down},
			{fetch: 3, want: 1, wantErr: down},
			{wait: time.Minute, fetchErr: forbidden, wantErr: forbidden},
			{wait: time.Minute, fetch: 4, want: 4},
		} {
			time.Sleep(step.wait)
			ctx := t.Context()
			if step.cacheOnly {
				ctx = done
			}
			got, err := Get(ctx, &p, Request[int]{MaxAge: time.Minute, Timeout: time.Second, Fetch: func(context.Context) (int, error) { return step.fetch, step.fetchErr }})
			if got != step.want || !errors.Is(err, step.wantErr) {
				t.Errorf("step %d: got %d, %v; want %d, %v", i, got, err, step.want, step.wantErr)
			}
		}
		time.Sleep(2 * retention)
		if p.entry("other"); len(p.entries) != 1 {
			t.Errorf("%d entries, want the unused one removed", len(p.entries))
		}
	})
}
