package nodeshutdown

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/startorder"
)

// criticalPriority is the priority of system-cluster-critical, the lowest that counts as critical.
const criticalPriority = 2_000_000_000

// A Period is the grace period of the pods whose priority is at least Priority and below that of
// the next Period.
type Period struct {
	Priority int32
	Grace    time.Duration // whole seconds
}

// Periods converts upstream's shutdownGracePeriod and shutdownGracePeriodCriticalPods to two
// periods. It returns nil if total is 0.
func Periods(total, critical time.Duration) []Period {
	if total == 0 {
		return nil
	}
	return []Period{
		{Priority: 0, Grace: (total - critical).Truncate(time.Second)},
		{Priority: criticalPriority, Grace: critical.Truncate(time.Second)},
	}
}

// total returns the maximum duration of a shutdown.
func total(periods []Period) time.Duration {
	var sum time.Duration
	for _, p := range periods {
		sum += p.Grace
	}
	return sum
}

// A group contains the pods that share a period.
type group struct {
	Period
	// waves are terminated one after another. The pods of one wave are terminated concurrently.
	waves [][]*v1.Pod
}

// plan returns the groups in which pods stop, lowest priority first. Within a group, each pod stops
// before its dependencies, and a dependency never stops before its dependents. periods must be
// sorted by priority. As upstream, a priority below all periods uses the first. Empty groups are
// omitted.
func plan(periods []Period, pods []*v1.Pod) []group {
	var groups []group
	// The class of a wave is the index of its period.
	classOf := func(priority int32) int { return periodOf(periods, priority) }
	lastClass := -1
	for _, w := range startorder.Waves(pods, classOf) {
		if w.Class != lastClass {
			groups = append(groups, group{Period: periods[w.Class]})
			lastClass = w.Class
		}
		g := &groups[len(groups)-1]
		g.waves = append(g.waves, w.Pods)
	}
	return groups
}

// periodOf returns the index of the period that applies to a priority.
func periodOf(periods []Period, priority int32) int {
	i, found := slices.BinarySearchFunc(periods, priority, func(p Period, priority int32) int {
		switch {
		case p.Priority < priority:
			return -1
		case p.Priority > priority:
			return 1
		}
		return 0
	})
	if found || i == 0 {
		return i
	}
	return i - 1
}

// grace returns a pod's grace period in seconds: the time left for its wave, capped by the pod's
// own setting.
func grace(pod *v1.Pod, left time.Duration) int64 {
	seconds := int64(max(left.Round(time.Second), 0) / time.Second)
	if own := pod.Spec.TerminationGracePeriodSeconds; own != nil {
		return min(*own, seconds)
	}
	return seconds
}
