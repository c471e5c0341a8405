package api

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	hpametrics "k8s.io/kubernetes/pkg/controller/podautoscaler/metrics" //nolint:depguard // the test needs the autoscaler's real rule
)

// A candidate is a way to keep the peak of a starting pod from the autoscaler. The server implements none, and
// its README says why. To try another, add it to candidates.
type candidate struct {
	name        string
	cpu, memory peakRule
}

// A peakRule withholds the usage of a starting pod if that is over factor times the usage of the busiest other
// pod that is not starting. The zero value withholds nothing.
type peakRule struct {
	isStarting func(sampledApp) bool
	factor     float64
	// caps serves the usage of that busiest pod in place of the withheld usage.
	caps bool
}

// A sampledApp is a pod's app at the end of the window of its usage.
type sampledApp struct {
	age, window time.Duration
	sinceReady  time.Duration // negative if it is not ready
}

func candidates() []candidate {
	const s, farAbove = time.Second, 1.5
	under := func(limit time.Duration) func(sampledApp) bool {
		return func(a sampledApp) bool { return a.age < limit }
	}
	isUnready := func(a sampledApp) bool { return a.sinceReady < 0 }
	isYoungAndUnready := func(a sampledApp) bool { return isUnready(a) && a.age < 30*s }
	// The autoscaler already ignores a window of CPU that begins before readiness. A pod without a probe is ready
	// immediately.
	isReadyTooSoon := func(a sampledApp) bool { return a.sinceReady >= a.window-s && a.age-a.window < 3*s }
	both := func(name string, rule peakRule) candidate { return candidate{name, rule, rule} }
	return []candidate{
		{name: "memory while not ready", memory: peakRule{isStarting: isUnready}},
		{name: "memory while not ready, for 30 s", memory: peakRule{isStarting: isYoungAndUnready}},
		both("both for 20 s", peakRule{isStarting: under(20 * s)}),
		both("both for 20 s, if far above", peakRule{isStarting: under(20 * s), factor: farAbove}),
		both("both for 30 s, if far above", peakRule{isStarting: under(30 * s), factor: farAbove}),
		{name: "memory for 30 s, if far above", memory: peakRule{isStarting: under(30 * s), factor: farAbove}},
		{"memory for 25 s, if far above, and the first CPU of a ready pod", peakRule{isStarting: isReadyTooSoon}, peakRule{isStarting: under(25 * s), factor: farAbove}},
		both("both capped for 25 s, if far above", peakRule{isStarting: under(25 * s), factor: farAbove, caps: true}),
	}
}

// apply returns what the autoscaler gets of a usage, in a life that has its event at zero.
func (c candidate) apply(l *life, zero time.Time, usage hpametrics.PodMetricsInfo) hpametrics.PodMetricsInfo {
	rule := c.cpu
	if l.resource == corev1.ResourceMemory {
		rule = c.memory
	}
	var busiest int64
	isStarting := map[string]bool{}
	for _, p := range l.pods {
		u, isServed := usage[p.name]
		if !isServed || rule.isStarting == nil {
			continue
		}
		sampled := u.Timestamp.Sub(l.nodeClock(zero, 0)) + time.Second/2 // The API has whole seconds.
		app, _ := current(p.app, sampled)
		isStarting[p.name] = rule.isStarting(sampledApp{age: sampled - app.created, window: u.Window, sinceReady: sampled - app.ready})
		if !isStarting[p.name] {
			busiest = max(busiest, u.Value)
		}
	}

	served := hpametrics.PodMetricsInfo{}
	for pod, u := range usage {
		isPeak := isStarting[pod] && float64(u.Value) > rule.factor*float64(busiest)
		switch {
		case !isPeak:
			served[pod] = u
		case rule.caps && busiest > 0:
			u.Value = busiest
			served[pod] = u
		}
	}
	return served
}

// fixedUsage gives the replica calculator the usage that a test has chosen.
type fixedUsage struct {
	hpametrics.MetricsClient
	usage hpametrics.PodMetricsInfo
}

func (f fixedUsage) GetResourceMetric(context.Context, corev1.ResourceName, string, labels.Selector, string) (hpametrics.PodMetricsInfo, time.Time, error) {
	return f.usage, time.Time{}, nil
}
