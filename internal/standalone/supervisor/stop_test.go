package supervisor

import (
	"context"
	"crypto/rand"
	"errors"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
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

// The second of two commands must neither request a stop nor kill the agent while the first is at work.
func TestShutdownsTakeTurns(t *testing.T) {
	testenv.Need(t, "root")
	in := &instance.Instance{}
	in.ID = "test" + strings.ToLower(rand.Text()[:8])
	testkit.Must(t, os.MkdirAll(in.Run(), 0o700))
	t.Cleanup(func() { testkit.Must(t, errors.Join(os.Remove(in.Run("shutdown.lock")), os.Remove(in.Run()))) })

	synctest.Test(t, func(t *testing.T) {
		unlockFirst := lockShutdown(t.Context(), in)
		var hasTurn atomic.Bool
		go func() {
			defer lockShutdown(t.Context(), in)()
			hasTurn.Store(true)
		}()
		time.Sleep(time.Minute)
		if hasTurn.Load() {
			t.Error("the second did not wait")
		}
		unlockFirst()
		time.Sleep(time.Second)
		if !hasTurn.Load() {
			t.Error("the second still waits")
		}
	})
}
