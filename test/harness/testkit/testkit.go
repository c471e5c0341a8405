// Package testkit has the helpers that tests of every tier share. It needs
// nothing from the host; for root and real parts see package testenv.
package testkit

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"
)

// Run runs a component until stop is called or the test ends, and fails the
// test if the component returns an error. stop waits for the component to
// return and may be called more than once.
func Run(t testing.TB, run func(context.Context) error) (stop func()) {
	t.Helper()
	// The test's own context is cancelled before cleanups, which may need the component.
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// Timeout bounds Eventually. It only limits how long a failing test hangs, so
// it is generous enough for a loaded or emulated host.
const Timeout = 2 * time.Minute

// Eventually polls check until it returns nil. After Timeout it fails the test
// with what was awaited and check's last error.
func Eventually(t testing.TB, what string, check func() error) {
	t.Helper()
	if err := Poll(Timeout, check); err != nil {
		t.Fatalf("timed out waiting until %s: %v", what, err)
	}
}

// Until is Eventually for a condition that has no details to report.
func Until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	Eventually(t, what, func() error {
		if !ok() {
			return errors.New("condition is false")
		}
		return nil
	})
}

// Poll calls check, with a growing interval, until it returns nil. After
// timeout it returns check's last error.
func Poll(timeout time.Duration, check func() error) error {
	start := time.Now()
	for {
		attempt := time.Now()
		err := check()
		if err == nil || time.Since(start) > timeout {
			return err
		}
		<-time.After(pollInterval(time.Since(start), time.Since(attempt)))
	}
}

// pollInterval returns the time until the next check, given how long the wait has lasted and what the last check took.
// A check that starts a program is repeated seldom in a long wait, because the waiting tests would otherwise use most
// of the host's CPU.
func pollInterval(waited, took time.Duration) time.Duration {
	ifCheap := min(waited+5*time.Millisecond, 100*time.Millisecond)
	ifCostly := min(30*took, waited/3, 4*time.Second)
	return max(ifCheap, ifCostly)
}

// Seed returns and logs the seed of a randomized test: HOLDFAST_SEED if it is
// set, a random one in the soak tier, and otherwise a fixed one.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := uint64(1)
	if text := os.Getenv("HOLDFAST_SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("HOLDFAST_SEED: %v", err)
		}
	} else if Soak {
		seed = rand.Uint64()
	}
	t.Logf("HOLDFAST_SEED=%d", seed)
	return seed
}

// Must stops the test if a step of its set-up has failed.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
