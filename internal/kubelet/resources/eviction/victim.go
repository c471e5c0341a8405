package eviction

import (
	"fmt"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// A shortage is the state of one threshold. Amounts are in the unit of its signal.
type shortage struct {
	signal     Signal
	capacity   int64
	threshold  int64
	available  int64
	missing    int64 // the amount to free, including the minimum reclaim
	singleNode bool
}

func (t threshold) shortage(seen observations, singleNode bool) shortage {
	o := seen[t.signal]
	return shortage{
		signal: t.signal, capacity: o.capacity, threshold: t.value.of(o.capacity), available: o.available,
		missing: t.missing(seen, true), singleNode: singleNode,
	}
}

// noise returns the amount below which usage and growth are ordinary, like a log that grows until it is rotated.
func (s shortage) noise() int64 {
	limit := int64(64 << 20)
	switch s.signal.resource() {
	case inodes:
		limit = 1000
	case pids:
		limit = 100
	default:
	}
	return max(min(s.threshold/10, limit), 1)
}

// A pod can start on a filesystem only if these amounts are available.
const (
	minFreeBytes  = 100 << 20
	minFreeInodes = 1000
)

// severe reports whether the node has too little left to start a pod, or to wait for the cause to show itself.
func (s shortage) severe() bool {
	switch {
	case !s.signal.isDisk():
		return s.threshold-s.available >= 4*s.noise()
	case s.signal.resource() == inodes:
		return s.available < min(s.threshold, minFreeInodes)
	default:
		return s.available < min(s.threshold, minFreeBytes)
	}
}

// A baseline is the earlier measurement against which growth is computed.
type baseline struct {
	available int64
	used      map[workload.Key]int64
	usedByPod map[types.UID]int64
}

func newBaseline(available int64, pods []candidate) *baseline {
	b := &baseline{available: available, used: usageByWorkload(pods), usedByPod: map[types.UID]int64{}}
	for i := range pods {
		b.usedByPod[pods[i].pod.UID] = pods[i].used
	}
	return b
}

// leadsGrowth reports whether a pod has grown at least half as much as any other pod of its workload.
func (b *baseline) leadsGrowth(c *candidate, pods []candidate) bool {
	key := workload.Of(c.pod)
	grown := c.used - b.usedByPod[c.pod.UID]
	for i := range pods {
		other := &pods[i]
		if workload.Of(other.pod) == key && other.used-b.usedByPod[other.pod.UID] > 2*grown {
			return false
		}
	}
	return true
}

// outdated reports whether so much has changed that old growth could hide a new cause. Baselines follow
// the available amount and not the clock, so growth is found at any rate, and an idle node measures nothing.
// b may be nil.
func (b *baseline) outdated(s shortage) bool {
	if b == nil {
		return true
	}
	if s.signal.isDisk() && s.available < 2*s.noise() {
		// Nothing can grow on a full disk, so a new baseline would acquit a cause whose measurement is late.
		return false
	}
	change := max(b.available-s.available, s.available-b.available)
	return change >= max(s.available/4, 4*s.noise())
}

// forget removes an evicted pod's usage, so that the growth of its replacement counts from zero. b may be nil.
func (b *baseline) forget(victim *candidate) {
	if b == nil {
		return
	}
	key := workload.Of(victim.pod)
	freed := min(b.used[key], victim.used)
	b.used[key] -= freed
	b.available += freed
	delete(b.usedByPod, victim.pod.UID)
}

func usageByWorkload(pods []candidate) map[workload.Key]int64 {
	used := map[workload.Key]int64{}
	for i := range pods {
		used[workload.Of(pods[i].pod)] += pods[i].used
	}
	return used
}

// chooseVictim returns the pod to evict, or nil. order is the result of rank, and before may be nil.
//
// A pod is evicted only if it causes the growth, or its workload holds a real share of the shortage. In a
// cluster, the first such pod in upstream's order is chosen. On a single node an evicted pod has nowhere
// to go, so a workload that merely holds a share is the last resort.
func chooseVictim(s shortage, order []candidate, before *baseline) *candidate {
	used := usageByWorkload(order)
	growth := s.growth(used, before)
	holders := s.holders(used)

	for i := range order {
		c := &order[i]
		key := workload.Of(c.pod)
		if growth[key] > 0 && s.worthEvicting(used[key]) && c.overRequest(s.signal.resource()) > 0 && before.leadsGrowth(c, order) {
			return c
		}
		if holders[key] && !s.singleNode {
			return c
		}
	}

	if s.needsLastResort(before) {
		for i := range order {
			if holders[workload.Of(order[i].pod)] {
				return &order[i]
			}
		}
	}
	return nil
}

// needsLastResort reports whether a pod must be evicted although none has grown. before may be nil.
func (s shortage) needsLastResort(before *baseline) bool {
	switch {
	case !s.severe():
		return false
	case s.signal.isDisk():
		// A disk that other data fills would only fill again, so the cause must be unknown.
		return before == nil
	case s.signal == MemoryAvailable && s.singleNode:
		// A host can run steadily with little memory. A restart or an upgrade of the agent must not cost it a pod.
		return before != nil && before.available-s.available >= s.noise()
	default:
		return true // Otherwise the kernel would soon choose.
	}
}

// growth returns the growth of the workloads that cause the consumption since before. Together they account
// for at least a quarter of that consumption, and each has grown at least half as much as any other.
func (s shortage) growth(used map[workload.Key]int64, before *baseline) map[workload.Key]int64 {
	if before == nil {
		return nil
	}
	consumed := before.available - s.available

	var most int64
	for key := range used {
		most = max(most, used[key]-before.used[key])
	}

	growth := map[workload.Key]int64{}
	var total int64
	for key := range used {
		if grown := used[key] - before.used[key]; grown >= max(most/2, s.noise()) {
			growth[key] = grown
			total += grown
		}
	}
	if consumed < s.noise() || total < consumed/4 {
		return nil
	}
	return growth
}

// worthEvicting reports whether a growing workload has become large enough. A disk below its threshold may
// still have ample space for a cache. A workload that grows without end qualifies before the disk is full.
func (s shortage) worthEvicting(used int64) bool {
	if !s.signal.isDisk() || used >= s.available/4 {
		return true
	}
	return !s.singleNode && used >= s.missing
}

// holders returns the workloads that hold a real share of the shortage. The share is measured against the
// threshold, because just below it any pod holds more than is missing. A disk has holders only if
// their eviction would end the shortage.
func (s shortage) holders(used map[workload.Key]int64) map[workload.Key]bool {
	share := s.noise()
	if s.signal.isDisk() {
		share = min(s.threshold/5, 16*s.noise())
	}

	holders := map[workload.Key]bool{}
	var total int64
	for key, n := range used {
		if n >= share {
			holders[key] = true
			total += n
		}
	}

	needed := s.missing
	if s.available < s.threshold {
		needed = s.threshold - s.available // the minimum reclaim may be out of reach
	}
	if s.signal.isDisk() && total < needed {
		return nil
	}
	return holders
}

// explain says why chooseVictim has chosen no pod. If late is set, some measurements are older than the loss that
// they would have to explain. Such measurements can show growth, but not its absence. volume is the result of
// largestVolume, or the zero value.
func (s shortage) explain(order []candidate, before *baseline, late bool, volume namedVolume) string {
	used := usageByWorkload(order)
	growth := s.growth(used, before)

	var total int64
	var largest workload.Key
	for i := range order {
		key := workload.Of(order[i].pod)
		if growth[key] > 0 {
			return fmt.Sprintf("%s has grown to %s, and may be evicted if it continues", key, s.signal.format(used[key]))
		}
		if used[key] > used[largest] {
			largest = key
		}
		total += order[i].used
	}

	const otherUsers = "claims, hostPath volumes (also of stopped applications), images or host files use the rest"
	switch {
	case late:
		return "still measuring the pods and their volumes"
	case volume.used > max(used[largest], s.noise()):
		return "eviction would not help; of the pods and their volumes, " + volume.describe(s.signal)
	case len(order) == 0:
		return "no evictable pod uses this resource"
	case s.signal.isDisk() && len(s.holders(used)) == 0:
		return fmt.Sprintf("evictable pods use only %v of this filesystem, so eviction would not help; %s", s.signal.format(total), otherUsers)
	case s.signal.isDisk() && total < (s.capacity-s.available)/2:
		return fmt.Sprintf("no pod's growth explains it so far, and evictable pods use only %v of this filesystem; %s", s.signal.format(total), otherUsers)
	default:
		return fmt.Sprintf("no pod's growth explains it so far; of the evictable pods, %s uses the most, %s", largest, s.signal.format(used[largest]))
	}
}
