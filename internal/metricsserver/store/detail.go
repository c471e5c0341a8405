package store

import (
	"slices"
	"time"
)

// A Detail holds the gauges of a node or container that /metrics/resource lacks. A Holdfast kubelet
// reports them in every scrape, other kubelets only in a Summary; see Store.Demand.
type Detail struct {
	RSS      int64 // bytes; zero if not reported
	Pressure Pressure
}

// Pressure is pressure stall information (PSI).
type Pressure struct{ CPU, Memory, IO Stall }

// A Stall is the share of the last minute (the kernel's avg60) in which some or all tasks waited
// for a resource, in hundredths of a percent.
type Stall struct {
	Some, Full uint16
	Known      bool // false if not reported
}

// Traffic is the cumulative bytes of a node's or pod's default network interface at one instant.
// The zero value means not reported.
type Traffic struct {
	Time int64 // Unix milliseconds, by the node's clock
	// Start is the pod's start time, in Unix milliseconds. It distinguishes pods of one name.
	Start  int64
	Rx, Tx int64
}

// PodCounters are the counters that a kubelet reports for a pod as a whole.
type PodCounters struct {
	Namespace, Name string
	Traffic
	Activity ActivityCounters
}

// Network is the latest Traffic, and its rates since the previous one.
type Network struct {
	Traffic
	RxRate, TxRate float64       // bytes per second, the mean over Window
	Window         time.Duration // zero if there are no rates
}

// advance applies a reading to n. A timestamp up to oldClock may be from before the node's clock was set, so
// it does not begin a rate.
func (n *Network) advance(t Traffic, oldClock int64, minWindow time.Duration) {
	window := between(n.Time, t.Time)
	wasReset := t.Start != n.Start || t.Rx < n.Rx || t.Tx < n.Tx
	switch {
	case t == n.Traffic:
		// The kubelet has repeated its sample.
	case n.Time <= oldClock || wasReset || window <= 0:
		*n = Network{Traffic: t}
	case window >= minWindow:
		seconds := window.Seconds()
		*n = Network{Traffic: t, RxRate: float64(t.Rx-n.Rx) / seconds, TxRate: float64(t.Tx-n.Tx) / seconds, Window: window}
	}
}

// podRates is the memory for a Pod's Network and Activity.
type podRates struct {
	network  Network
	activity Activity
}

// adopt moves a pod's Network and Activity to r, so that they can change. Until then, the pod shares them with
// earlier snapshots.
func (r *podRates) adopt(pod *Pod) {
	if pod.Network != nil {
		r.network = *pod.Network
	}
	if pod.Activity != nil {
		r.activity = *pod.Activity
	}
	pod.Network = &r.network
	pod.Activity = &r.activity
}

// setDetails replaces the details of s, which must not be shared yet, with those of r.
func (s *Snapshot) setDetails(r *Report, now time.Time, minWindow time.Duration) {
	oldClock := s.OldClock
	if s.Detailed.Sub(s.ClockSet) > longestSampling {
		// The clock was set so long before the previous details that their readings are by the new clock.
		oldClock = 0
	}
	s.Detailed = now
	s.Node.Detail = r.Node.Detail
	s.Network.advance(r.Traffic, oldClock, minWindow)
	rates := make([]podRates, len(s.Pods)) // one allocation for all pods
	// The report and the snapshot are sorted alike, so one pass over both matches their pods and containers.
	containers := r.Containers
	counters := r.Pods
	for i := range s.Pods {
		pod := &s.Pods[i]
		var reading PodCounters
		for len(counters) > 0 && ComparePods(counters[0].Namespace, counters[0].Name, pod.Namespace, pod.Name) <= 0 {
			if counters[0].Name == pod.Name && counters[0].Namespace == pod.Namespace {
				reading = counters[0]
			}
			counters = counters[1:]
		}
		rates[i].adopt(pod)
		pod.Network.advance(reading.Traffic, oldClock, minWindow)
		// The history omits a pod until it has usage, so the pod's first window must not end before that.
		if _, hasUsage := pod.Total(); hasUsage || pod.Activity.Counters.Time != 0 {
			pod.Activity.advance(reading.Activity, oldClock, minWindow)
		}

		for j := range pod.Containers {
			c := &pod.Containers[j]
			ref := ContainerRef{pod.Namespace, pod.Name, c.Name}
			for len(containers) > 0 && containers[0].ContainerRef != ref && containers[0].Compare(&ref) < 0 {
				containers = containers[1:]
			}
			c.Detail = Detail{}
			if len(containers) > 0 && containers[0].ContainerRef == ref {
				c.Detail = containers[0].Detail
				containers = containers[1:]
			}
		}
	}
}

// clone returns a copy of s whose details may be changed.
func (s *Snapshot) clone() *Snapshot {
	c := *s
	c.Pods = slices.Clone(s.Pods)
	_, count := s.Points()
	all := make([]Container, 0, count)
	for i := range c.Pods {
		start := len(all)
		all = append(all, c.Pods[i].Containers...)
		c.Pods[i].Containers = slices.Clip(all[start:])
	}
	return &c
}
