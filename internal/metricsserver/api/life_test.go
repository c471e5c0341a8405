package api

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

const (
	// Every container requests cpuRequest nanocores and memoryRequest bytes.
	cpuRequest, memoryRequest = 100e6, 100 << 20
	// targetShare is the autoscaler's target, as a share of the requests.
	targetShare = 0.5
	// forever is later than the end of every life.
	forever = 24 * time.Hour
)

// A life is a few minutes of a Deployment on one node, in which pods or containers start and the load may
// change. Its times are relative to the beginning of that event.
type life struct {
	event    string
	replicas int32
	resource corev1.ResourceName // what the autoscaler reads
	probe    probe
	pods     []*lifePod
	// On average, a container uses the share loadBefore of its requests, and from loadChange on the share loadAfter.
	loadBefore, loadAfter float64
	loadChange            time.Duration

	resolution time.Duration // of the metrics server
	sampling   time.Duration // how often the kubelet samples a container; 0 means at each scrape
	skew       time.Duration // of the node's clock
}

// A probe is the kind of a life's readiness probe.
type probe int

const (
	noProbe probe = iota
	awaitsPeaks
	unrelatedProbe // it ignores the peaks
	failsUnderLoad // the load rises, and from then on no container becomes ready
)

type lifePod struct {
	name             string
	created, deleted time.Duration
	bias             float64 // the share by which its load exceeds the average
	app              []run
	sidecar          []run // has one run or none
}

// A run is one instance of a container.
type run struct {
	// Kubelets report created as the start time.
	created, started, ready, ended time.Duration
	// From its start, the container uses a whole core for cpuPeak, and twice its request of memory for memoryPeak.
	cpuPeak, memoryPeak time.Duration
}

// A lifeGenerator draws the parts of one life.
type lifeGenerator struct {
	*rand.Rand
	cpuPeak, memoryPeak time.Duration
	startup             time.Duration // from a container's start until it is ready
	readyUntil          time.Duration // no container becomes ready after this
	hasSidecar          bool
}

func (g *lifeGenerator) upTo(limit time.Duration) time.Duration {
	return time.Duration(g.Int64N(int64(limit))).Truncate(time.Millisecond)
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func (g *lifeGenerator) run(created time.Duration) run {
	started := created + g.upTo(time.Second)
	ready := started + g.startup + g.upTo(time.Second)
	if ready > g.readyUntil {
		ready = forever
	}
	return run{created, started, ready, forever, g.cpuPeak, g.memoryPeak}
}

// addPod adds a pod whose sidecar, if it has one, starts before its app.
func (g *lifeGenerator) addPod(l *life, created time.Duration, bias float64) *lifePod {
	p := &lifePod{name: fmt.Sprintf("web-%02d", len(l.pods)), created: created, deleted: forever, bias: bias}
	pulled := created + g.upTo(5*time.Second)
	if g.hasSidecar {
		p.sidecar = []run{{created: pulled, started: pulled, ready: pulled, ended: forever}}
		pulled += g.upTo(20 * time.Second)
	}
	p.app = []run{g.run(pulled)}
	l.pods = append(l.pods, p)
	return p
}

// restart ends a pod's app, and starts it again after a backoff.
func (g *lifeGenerator) restart(p *lifePod, at, backoff time.Duration) {
	p.app[len(p.app)-1].ended = at
	p.app = append(p.app, g.run(at+backoff))
}

func newLife(random *rand.Rand) *life {
	g := &lifeGenerator{Rand: random, readyUntil: forever, hasSidecar: random.IntN(3) == 0}
	g.cpuPeak = oneOf(random, g.upTo(3*time.Second), g.upTo(30*time.Second))
	g.memoryPeak = oneOf(random, g.upTo(30*time.Second), 15*time.Second+g.upTo(10*time.Second), g.upTo(time.Minute))
	l := &life{
		event:      oneOf(random, "creation", "rollout", "replacement", "restart", "crash loop"),
		replicas:   1 + random.Int32N(5),
		resource:   oneOf(random, corev1.ResourceCPU, corev1.ResourceMemory),
		probe:      oneOf(random, noProbe, noProbe, awaitsPeaks, awaitsPeaks, unrelatedProbe, failsUnderLoad),
		loadChange: g.upTo(time.Minute),
		resolution: oneOf(random, 15*time.Second, 15*time.Second, 15*time.Second, time.Minute),
		sampling:   oneOf(random, 0, 10*time.Second+g.upTo(10*time.Second)),
		skew:       oneOf(random, 0, 0, 0, g.upTo(time.Minute)-30*time.Second),
	}
	// The first load needs exactly the replicas that there are.
	l.loadBefore = targetShare * (1 - (0.1+0.8*random.Float64())/float64(l.replicas))
	l.loadAfter = oneOf(random, l.loadBefore, l.loadBefore, 2.3*targetShare, 0.3*l.loadBefore)
	switch l.probe {
	case noProbe:
		// A container is ready as soon as it runs.
	case awaitsPeaks:
		g.startup = max(g.cpuPeak, g.memoryPeak) + g.upTo(5*time.Second)
	case unrelatedProbe:
		g.startup = g.upTo(30 * time.Second)
	case failsUnderLoad:
		l.loadAfter, l.loadChange = 2.3*targetShare, g.upTo(10*time.Second)
		g.startup, g.readyUntil = g.upTo(30*time.Second), l.loadChange
	}

	// The autoscaler treats a pod differently in its first five minutes.
	created := oneOf(random, -time.Hour, -2*time.Minute)
	if l.event == "creation" {
		created = 0
	}
	// The load is spread unevenly. The biases add up to zero, and a successor has the bias of its pod.
	imbalance := 0.4 * random.Float64()
	for i := range l.replicas {
		g.addPod(l, created, imbalance*(float64(2*i+1)/float64(l.replicas)-1))
	}
	switch some := l.pods[:1+random.IntN(len(l.pods))]; l.event {
	case "rollout":
		var at time.Duration
		for _, old := range l.pods {
			at = g.addPod(l, at, old.bias).app[0].ready
			old.deleted = at
		}
	case "replacement":
		l.pods[0].deleted = 0
		g.addPod(l, 0, l.pods[0].bias)
	case "restart":
		for _, p := range some {
			g.restart(p, g.upTo(10*time.Second), oneOf(random, 0, 10*time.Second, 80*time.Second))
		}
	case "crash loop":
		lifetime := 2*time.Second + g.upTo(30*time.Second)
		for _, p := range some {
			at := g.upTo(10 * time.Second)
			for _, backoff := range []time.Duration{0, 10 * time.Second, 20 * time.Second} {
				g.restart(p, at, backoff)
				at += backoff + lifetime
			}
		}
	}
	return l
}

// needs returns the right number of replicas for a load.
func (l *life) needs(load float64) int32 {
	return int32(math.Ceil(float64(l.replicas) * load / targetShare))
}

// current returns the last run that was created by a time, and whether it is running then.
func current(runs []run, at time.Duration) (last run, isRunning bool) {
	for _, r := range runs {
		if r.created <= at {
			last = r
			isRunning = r.started <= at && at < r.ended
		}
	}
	return last, isRunning
}

// nodeClock returns what the node's clock shows at a time of a life that has its event at zero.
func (l *life) nodeClock(zero time.Time, at time.Duration) time.Time { return zero.Add(at + l.skew) }

// report returns the kubelet's response.
func (l *life) report(zero time.Time, at time.Duration) *store.Report {
	report := &store.Report{Clock: l.nodeClock(zero, at).Truncate(time.Second)}
	add := func(p *lifePod, name string, runs []run) {
		r, isRunning := current(runs, at)
		// A kubelet that samples periodically takes its first sample a moment after the start.
		first := r.started + 100*time.Millisecond
		if !isRunning || at < first || at >= p.deleted {
			return
		}
		sampled := first + (at - first).Truncate(l.sampling)
		age := sampled - r.started
		sinceChange := min(max(sampled-l.loadChange, 0), age)
		before, after := l.loadBefore*(1+p.bias), l.loadAfter*(1+p.bias)
		load := before
		if sinceChange > 0 {
			load = after
		}
		if age < r.memoryPeak {
			load += 2
		}
		cpu := cpuRequest * (before*(age-sinceChange).Seconds() + after*sinceChange.Seconds())
		report.Containers = append(report.Containers, store.ContainerSample{
			ContainerRef: store.ContainerRef{Namespace: "shop", Pod: p.name, Name: name},
			Sample: store.Sample{
				Counter: store.Counter{Time: l.nodeClock(zero, sampled).UnixMilli(), CPU: int64(cpu) + int64(min(age, r.cpuPeak))},
				Start:   l.nodeClock(zero, r.created).UnixMilli(), Memory: int64(load * memoryRequest),
			},
		})
	}
	for _, p := range l.pods {
		add(p, "app", p.app)
		add(p, "sidecar", p.sidecar)
	}
	return report
}

// object returns a pod as the API has it, or nil if it does not exist.
func (l *life) object(p *lifePod, zero time.Time, at time.Duration) *corev1.Pod {
	if at < p.created || at >= p.deleted {
		return nil
	}
	stamp := func(at time.Duration) metav1.Time { return metav1.NewTime(l.nodeClock(zero, at).Truncate(time.Second)) }
	app := corev1.Container{Name: "app"}
	app.Resources.Requests = corev1.ResourceList{
		corev1.ResourceCPU:    *apiresource.NewScaledQuantity(cpuRequest, apiresource.Nano),
		corev1.ResourceMemory: *apiresource.NewQuantity(memoryRequest, apiresource.BinarySI),
	}
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: p.name},
		Spec:       corev1.PodSpec{NodeName: "n", Containers: []corev1.Container{app}},
		Status:     corev1.PodStatus{Phase: corev1.PodRunning, StartTime: new(stamp(p.created))},
	}
	if p.sidecar != nil {
		pod.Spec.InitContainers = []corev1.Container{{Name: "sidecar", Resources: app.Resources, RestartPolicy: new(corev1.ContainerRestartPolicyAlways)}}
	}
	if at < p.app[0].started {
		pod.Status.Phase = corev1.PodPending
	}
	state := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{}}
	if _, isRunning := current(p.app, at); isRunning {
		state = corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app", State: state}}

	ready := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse, LastTransitionTime: stamp(p.created)}
	for _, r := range p.app {
		switch {
		case r.ready > min(at, r.ended):
		case at < r.ended:
			ready.Status, ready.LastTransitionTime = corev1.ConditionTrue, stamp(r.ready)
		default:
			ready.Status, ready.LastTransitionTime = corev1.ConditionFalse, stamp(r.ended)
		}
	}
	pod.Status.Conditions = []corev1.PodCondition{ready}
	return pod
}
