package supervisor

import (
	"context"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// The test holds the lock, like a concurrent "holdfast down", until stopNode
// reports that it is waiting.
func TestDownWaitsForAnother(t *testing.T) {
	testenv.Need(t, "root", "iptables")
	in, err := instance.OpenOrCreate(t.TempDir(), func() (netip.Prefix, error) { return netip.MustParsePrefix("10.77.0.0/24"), nil })
	if err != nil {
		t.Fatal(err)
	}
	release, err := in.Lock()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var steps []string
	var once sync.Once
	err = stopNode(ctx, in, func(step string) {
		steps = append(steps, step)
		once.Do(func() {
			if err := release(); err != nil {
				t.Error(err)
			}
		})
	})
	if err != nil {
		t.Errorf("got %v after the other ended", err)
	}
	if len(steps) == 0 || !strings.HasPrefix(steps[0], "waiting for process ") {
		t.Errorf("got the steps %q", steps)
	}
}
