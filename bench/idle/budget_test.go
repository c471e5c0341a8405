//go:build full

package main

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestIdleBudget bounds the wake-ups and flushes of a node with a few pods, while an operator renews its
// Lease. Other load on the host adds preemptions, which are not counted.
//
// The libraries' timers have no settings, and so set a floor for the wake-ups. The embedded etcd checks
// for lagging watchers ten times a second and for expired keys twice a second, and each work queue wakes
// every 10 s. Each tick wakes several threads.
func TestIdleBudget(t *testing.T) {
	const (
		maxWakeups = 280 // a second; about 190 were measured
		maxFlushes = 4   // in a period; renewals that reached the disk would cause at least 30

		// The first periods may include the end of the start, and any period a compaction.
		period, attempts = time.Minute, 4
	)
	n := startTestNode(t, idleCase{pods: replicas})
	if err := n.startOperator(t.Context()); err != nil {
		t.Fatal(err)
	}

	for range attempts {
		used, err := n.measure(t.Context(), period, period)
		if err != nil {
			t.Fatal(err)
		}
		wakeups, flushes := used.perSecond(wakeupCount), used.counts[flushCount]
		t.Logf("%.0f wake-ups a second, %.0f flushes", wakeups, flushes)
		if wakeups > 0 && wakeups <= maxWakeups && flushes <= maxFlushes {
			return
		}
	}
	t.Errorf("no period was within %d wake-ups a second and %d flushes", maxWakeups, maxFlushes)
}

// startTestNode starts a node that is removed when the test ends.
func startTestNode(t *testing.T, c idleCase) *idleNode {
	t.Helper()
	binary := filepath.Join(testenv.RuntimeDir(t), "..", "holdfast")
	testenv.Need(t, "root", "loop", "mkfs.ext4", "nsenter", "ip", "iptables", binary)
	n, err := startIdle(t.Context(), binary, c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.remove(); err != nil {
			t.Error(err)
		}
	})
	return n
}
