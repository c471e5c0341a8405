//go:build full

package scale

import (
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/apimeter"
)

// A cost is a limit on an [apimeter.Usage]. Its bytes allow for a server that does not compress
// streamed lists, as those before 1.37 do not.
type cost struct{ requests, uncached, lists, kB int }

// A budget is what a program may use. In each situation it has that situation's cost, and
// perMinute for as long as the situation lasts, so that a slow host does not fail the test.
type budget struct {
	watches   int // how many it keeps open
	perMinute cost

	start, rollout, watchesEnd, versionExpired, outage, throttled cost
}

func budgets() map[string]budget {
	// Each pod has a ConfigMap and a Secret. The kubelet also watches its Node, its pods, the
	// Services and the ConfigMap with the cluster's CA.
	const watches = 2*pods + 4
	return map[string]budget{
		"kubelet": {
			watches: watches,
			// The Lease, and a cached read of each claim at most once a minute.
			perMinute:      cost{requests: 8 + pods, kB: 200},
			start:          cost{requests: 13 * pods, uncached: 2*pods + watches + 10, lists: watches + 10, kB: 3000},
			watchesEnd:     cost{requests: watches},
			versionExpired: cost{requests: 2 * watches, lists: watches, kB: 600},
			// The node authorizer may forbid the first reads for a new pod.
			rollout:   cost{requests: 25 * replaced, uncached: 12 * replaced, lists: 6 * replaced, kB: 1500},
			throttled: cost{requests: 5 * watches, uncached: 10},
			// After a restart, the server forbids some reads until its node authorizer knows the pods.
			outage: cost{requests: 12 * (watches + pods), uncached: 3 * watches, lists: 2 * watches, kB: 1000},
		},
		"provisioner": {
			watches:   2,
			perMinute: cost{requests: 1, kB: 10}, // a cached read of its Node
			// The bytes of its start are those of the scans before the offers.
			start: cost{requests: disks + 8, uncached: 6, lists: 5, kB: 3500},
			// A read of the Node may fall into any situation, however short.
			watchesEnd:     cost{requests: 2 + 1, kB: 10},
			versionExpired: cost{requests: 4 + 1, lists: 2, kB: 200},
			rollout:        cost{requests: 1, kB: 10},
			throttled:      cost{requests: 10 + 1},
			outage:         cost{requests: 34, lists: 24, kB: 200},
		},
		"node cleanup": {
			watches:        2,
			perMinute:      cost{requests: 8, kB: 15}, // the Lease
			start:          cost{requests: 8, uncached: 3, lists: 2, kB: 1800},
			watchesEnd:     cost{requests: 2},
			versionExpired: cost{requests: 4, lists: 2, kB: 1800},
			throttled:      cost{requests: 14, uncached: 8, lists: 2, kB: 1800},
			outage:         cost{requests: 40, uncached: 20, lists: 30, kB: 3500},
		},
		"metrics server": {
			watches:        3,
			perMinute:      cost{requests: 1, kB: 20},
			start:          cost{requests: 6, lists: 3, kB: 1200},
			watchesEnd:     cost{requests: 3},
			versionExpired: cost{requests: 9, lists: 3, kB: 60},
			rollout:        cost{kB: 700},
			throttled:      cost{requests: 15},
			outage:         cost{requests: 33, lists: 6, kB: 60},
		},
	}
}

// fixed returns the cost of a situation, beyond that for its duration.
func (b budget) fixed(s situation) cost {
	return map[situation]cost{
		start:          b.start,
		watchesEnd:     b.watchesEnd,
		versionExpired: b.versionExpired,
		rollout:        b.rollout,
		throttled:      b.throttled,
		outage:         b.outage,
	}[s]
}

func TestRequestBudget(t *testing.T) {
	runSituations(startCluster(t), func(s situation, program string, usage apimeter.Usage) {
		b := budgets()[program]
		// Periodic requests do not divide evenly among situations.
		minutes := usage.Elapsed.Minutes() + 0.25
		limit := func(what string, got, fixed, perMinute int) {
			if allowed := fixed + int(float64(perMinute)*minutes); got > allowed {
				t.Errorf("%s, %s: %d %s, want at most %d", s, program, got, what, allowed)
			}
		}
		fixed := b.fixed(s)
		limit("requests", usage.Requests, fixed.requests, b.perMinute.requests)
		limit("uncached reads", usage.Uncached, fixed.uncached, b.perMinute.uncached)
		limit("lists", usage.Lists, fixed.lists, b.perMinute.lists)
		limit("kB", usage.Bytes/1000, fixed.kB, b.perMinute.kB)
	})
}
