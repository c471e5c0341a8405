package presence

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

func TestSlowReadIsNoHang(t *testing.T) {
	for name, tc := range map[string]struct{ hangs, progresses, want bool }{
		"the server responds": {},
		"the read progresses": {hangs: true, progresses: true},
		"neither":             {hangs: true, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			share := &mountinfo.Info{Mountpoint: t.TempDir(), FSType: "nfs4"}
			synctest.Test(t, func(t *testing.T) {
				p := &Prober{Timeout: time.Minute}
				if tc.hangs {
					blockProbes(t, p, share)
				}
				start := time.Now()
				activity := func() uint64 {
					if !tc.progresses {
						return 0
					}
					return uint64(time.Since(start) / (p.Timeout / 2))
				}

				ctx, cancel := context.WithTimeout(t.Context(), 5*p.Timeout+time.Second)
				defer cancel()
				err := p.AwaitHang(ctx, []*mountinfo.Info{share}, activity)
				if got := !errors.Is(err, context.DeadlineExceeded); got != tc.want {
					t.Errorf("got %v, want a hang: %t", err, tc.want)
				}
			})
		})
	}
}

// blockProbes leaves an overdue probe of a share, as a server that hangs does, so that all further probes fail.
// The probe waits for a channel, because a blocked system call would stop the simulated clock.
func blockProbes(t *testing.T, p *Prober, share *mountinfo.Info) {
	t.Helper()
	ctx := t.Context()
	_, err := fscall.Do(ctx, &p.probes, share.Mountpoint, p.Timeout, func() (struct{}, error) { return <-ctx.Done(), nil })
	if !errors.Is(err, fscall.ErrTimeout) {
		t.Fatalf("got %v, want a timeout", err)
	}
}
