package netwatch

import (
	"context"
	"errors"
	"os/exec"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func TestChanges(t *testing.T) {
	for _, tc := range []struct {
		backend, change string
		polls           bool
	}{
		{"iptables-nft", "iptables-nft -F", false},
		{"iptables-legacy", "iptables-legacy -w -F", true},
		{"iptables-nft", "ip link set lo mtu 1400", false},
		{"iptables-nft", "ip rule add table 52", false},
		{"iptables-nft", "ip route add blackhole default table 52", false},
	} {
		t.Run(tc.change, func(t *testing.T) {
			testenv.Need(t, "root", "ip", tc.backend)
			t.Parallel()
			testenv.EnterNewNetNS(t)
			run := func(command string) {
				t.Helper()
				if out, err := exec.Command("sh", "-c", command).CombinedOutput(); err != nil {
					t.Fatalf("%s: %v: %s", command, err, out)
				}
			}
			run(tc.backend + " -w -A INPUT -j ACCEPT")
			w, err := Open(false)
			if err != nil {
				t.Fatal(err)
			}
			if w.poll != tc.polls {
				t.Errorf("polling: got %t, want %t", w.poll, tc.polls)
			}
			run(tc.change)
			ctx, cancel := context.WithCancelCause(t.Context())
			go func() {
				select {
				case <-w.Changed():
					cancel(nil)
				case <-time.After(time.Minute):
					cancel(context.DeadlineExceeded)
				}
			}()
			w.Run(ctx) // on this thread, whose namespace it polls
			if errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
				t.Error("the change was not reported")
			}
		})
	}
}
