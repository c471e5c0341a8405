package eviction

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A simulation is one resource of a node, on which one party grows until the resource is exhausted.
type simulation struct {
	threshold  threshold
	singleNode bool
	capacity   int64
	available  int64
	pods       map[string]int64
	unmeasured map[string]int64 // the part of pods that no measurement has seen yet
	before     *baseline
}

// round decides as the Manager does, and returns the evicted pod or "".
func (n *simulation) round() string {
	var order []candidate
	for name, used := range n.pods {
		order = append(order, candidate{pod: subjectOf(name).pod, used: used - n.unmeasured[name]})
	}
	slices.SortFunc(order, func(a, b candidate) int { return cmp.Compare(b.used, a.used) })

	seen := observations{n.threshold.signal: {available: n.available, capacity: n.capacity}}
	s := n.threshold.shortage(seen, n.singleNode)
	crossed := n.threshold.crossed(seen, false)
	if crossed {
		if victim := chooseVictim(s, order, n.before); victim != nil {
			n.before.forget(victim)
			n.available += n.pods[victim.pod.Name]
			delete(n.pods, victim.pod.Name)
			return victim.pod.Name
		}
	}
	if n.before.outdated(s) && (crossed || n.singleNode) {
		n.before = newBaseline(n.available, order)
	}
	return ""
}

// grow consumes up to amount, in a pod or, if the name is empty, in a claim.
func (n *simulation) grow(pod string, amount int64) {
	amount = min(amount, n.available)
	n.available -= amount
	if pod != "" {
		n.pods[pod] += amount
	}
}

// No bystander is evicted and no runaway is spared, at any rate of growth and from any level.
func TestSimulatedShortages(t *testing.T) {
	k3s := hard("nodefs.available", "5%")
	k3s.MinimumReclaim = map[string]string{"nodefs.available": "10%"}
	for name, settings := range map[string]Settings{
		"upstream's disk": hard("imagefs.available", "15%"), "the disk of AKS, EKS and GKE": hard("nodefs.available", "10%"),
		"the disk of k3s and RKE2": k3s, "inodes": hard("nodefs.inodesFree", "5%"), "GKE's PIDs": hard("pid.available", "10%"),
		"upstream's memory": hard("memory.available", "100Mi"), "AKS's memory": hard("memory.available", "750Mi"),
	} {
		t.Run(name, func(t *testing.T) {
			policy, err := Parse(settings)
			if err != nil {
				t.Fatal(err)
			}
			random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
			for range 300 {
				simulate(t, random, policy.thresholds[0])
			}
		})
	}
}

func simulate(t *testing.T, random *rand.Rand, th threshold) {
	t.Helper()
	n := &simulation{threshold: th, singleNode: random.IntN(3) > 0, capacity: 4 << 30 << random.IntN(9), pods: map[string]int64{}}
	if name := th.signal.resource(); name != v1.ResourceMemory && name != v1.ResourceEphemeralStorage {
		n.capacity >>= 14
	}
	s := th.shortage(observations{th.signal: {capacity: n.capacity}}, n.singleNode)

	// A cluster's node may evict a large bystander, in upstream's order.
	largest := s.noise() / 2
	if n.singleNode {
		largest = n.capacity / 8
	}
	for i := range 3 {
		n.pods[fmt.Sprint("bystander", i)] = random.Int64N(largest)
	}
	lowest := s.threshold
	if th.signal.isDisk() {
		lowest = s.threshold * 3 / 5
	}
	n.available = lowest + random.Int64N(2*s.threshold)
	start := fmt.Sprintf("%+v", *n)

	wantNone := func(when string) {
		t.Helper()
		if got := n.round(); got != "" {
			t.Fatalf("%s: evicted %s %s, with %d available", start, got, when, n.available)
		}
	}
	wantNone("at the start")
	n.grow("bystander0", s.noise()/3)

	if th.signal.isDisk() {
		// A claim grows first, sometimes until the disk is full.
		end := random.Int64N(3) * n.available / 2
		for step := n.available>>random.IntN(9) + 1; n.available > end; {
			n.grow("", min(step, n.available-end))
			wantNone("for a claim")
		}
		if n.available == 0 {
			return
		}
	}

	// A walk can take longer than a round.
	slowWalks := th.signal.isDisk() && random.IntN(2) == 0
	for step := n.available>>random.IntN(9) + 1; ; {
		if slowWalks {
			n.unmeasured = map[string]int64{"runaway": min(step, n.available)}
		}
		n.grow("runaway", step)
		got := n.round()
		if got == "runaway" {
			break
		}
		if got != "" || n.available == 0 && n.unmeasured["runaway"] == 0 {
			t.Fatalf("%s: evicted %q, with %d available and a runaway of %d", start, got, n.available, n.pods["runaway"])
		}
	}
	wantNone("after the runaway")
}
