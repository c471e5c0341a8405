package podsync

import (
	"context"
	"net/netip"
	"slices"
	"testing"
)

func TestContainersWaitUntilTheirAddressIsDrained(t *testing.T) {
	var w *world
	var drained []string
	w = newWorld(t, func(c *Config) {
		c.WaitDrained = func(_ context.Context, addr netip.Addr) {
			w.wantRunning("")
			drained = append(drained, addr.String())
		}
	})
	w.mustSync()
	w.mustSync() // the address is the pod's own by now, and may be an endpoint
	w.wantRunning("main")
	if want := w.inspect().IPs; len(want) == 0 || !slices.Equal(drained, want) {
		t.Errorf("waited for %q, want %q", drained, want)
	}
}
