package api

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kubernetes/pkg/controller/podautoscaler"                    //nolint:depguard // the test needs the autoscaler's real rule
	hpametrics "k8s.io/kubernetes/pkg/controller/podautoscaler/metrics" //nolint:depguard // likewise
	metricsclient "k8s.io/metrics/pkg/client/clientset/versioned/typed/metrics/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	scrapePeriod = 15 * time.Second
	// startCost is the time for which the container app uses a whole core after its start.
	startCost = 2 * time.Second
)

// A start describes how the container app of a pod without a readiness probe starts.
type start struct {
	podAge time.Duration // at the start of app
	// restart is set if app ran until then, and sidecar if another container has run since the pod's start.
	restart, sidecar bool
	skew             time.Duration // of the node's clock
	load             float64       // the cores that app uses after its start
}

// An outcome has the ages of app at which things first happened. Zero means never.
type outcome struct{ served, unserved, counted, scaledUp time.Duration }

// A startingPod is a pod with its node, a metrics server and an autoscaler.
type startingPod struct {
	start
	rig
	t          *testing.T
	appStart   time.Time
	pods       cache.Indexer
	autoscaler *podautoscaler.ReplicaCalculator
}

func newStartingPod(t *testing.T, s start, appStart time.Time) *startingPod {
	p := &startingPod{start: s, t: t, appStart: appStart}
	p.rig = newRigWith(store.Config{Resolution: scrapePeriod}, false)
	p.Nodes.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
	p.pods = cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})

	client, err := metricsclient.NewForConfig(&rest.Config{Host: "http://metrics.invalid", Transport: p, QPS: -1})
	testkit.Must(t, err)
	// These are the defaults of kube-controller-manager.
	p.autoscaler = podautoscaler.NewReplicaCalculator(hpametrics.NewRESTMetricsClient(client, nil, nil), corelisters.NewPodLister(p.pods), 5*time.Minute, 30*time.Second)
	return p
}

func (p *startingPod) RoundTrip(r *http.Request) (*http.Response, error) {
	return p.do(newRequest(p.t, r.Method, r.URL.String(), r.Header.Get("Accept"))).Result(), nil
}

// setReady publishes the pod, which became ready at the given time.
func (p *startingPod) setReady(at time.Time) {
	inStatus := func(t time.Time) metav1.Time { return metav1.NewTime(t.Add(p.skew).Truncate(time.Second)) }
	app := corev1.Container{Name: "app"}
	app.Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("50m")}
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"},
		Spec:       corev1.PodSpec{NodeName: "n", Containers: []corev1.Container{app}},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, StartTime: new(inStatus(p.appStart.Add(-p.podAge))),
			Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: inStatus(at)}},
		},
	}
	if p.sidecar {
		pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Name: "agent", Resources: app.Resources})
	}
	testkit.Must(p.t, p.pods.Update(pod))

	data, err := pod.Marshal()
	testkit.Must(p.t, err)
	var partial inventory.PartialPod
	testkit.Must(p.t, partial.Unmarshal(data))
	p.Pods.Put(&partial)
}

// scrape stores what the kubelet reports now.
func (p *startingPod) scrape() {
	now := time.Now()
	report := store.Report{Clock: now.Add(p.skew).Truncate(time.Second)}
	add := func(name string, started time.Time, cpu time.Duration) {
		report.Containers = append(report.Containers, store.ContainerSample{
			ContainerRef: store.ContainerRef{Namespace: "shop", Pod: "web", Name: name},
			Sample: store.Sample{
				Counter: store.Counter{Time: now.Add(p.skew).UnixMilli(), CPU: int64(cpu)},
				Start:   started.Add(p.skew).UnixMilli(), Memory: 1 << 20,
			},
		})
	}

	podStart := p.appStart.Add(-p.podAge)
	if p.sidecar && now.After(podStart) {
		add("agent", podStart, time.Millisecond)
	}
	switch age := now.Sub(p.appStart); {
	case age > 0:
		add("app", p.appStart, min(age, startCost)+time.Duration(p.load*float64(age)))
	case p.restart && now.After(podStart):
		add("app", podStart, time.Millisecond)
	}
	record := store.Record{Snapshot: p.Store.Next(&store.Target{Name: "n"}, &report)}
	record.Status.Name = "n"
	p.Store.Put(record)
}

// simulate starts app at a phase of the scrape period, and queries the API and the autoscaler after each scrape.
func (s start) simulate(t *testing.T, phase time.Duration) (o outcome) {
	synctest.Test(t, func(t *testing.T) {
		// The scrapes fall on varying fractions of a second.
		time.Sleep(phase * 7 % time.Second)
		p := newStartingPod(t, s, time.Now().Add(4*scrapePeriod+phase))
		for ; time.Since(p.appStart) < 5*scrapePeriod; time.Sleep(scrapePeriod) {
			p.scrape()
			age := time.Since(p.appStart)
			if age <= 0 {
				continue
			}
			p.setReady(p.appStart)

			note := func(first *time.Duration, happened bool) {
				if happened && *first == 0 {
					*first = age
				}
			}
			served := strings.Contains(string(p.get(t, v1+"/pods", "")), "web")
			note(&o.served, served)
			note(&o.unserved, !served)
			const targetPercent = 50
			replicas, _, _, _, err := p.autoscaler.GetResourceReplicas(t.Context(), 1, targetPercent, corev1.ResourceCPU, podautoscaler.Tolerances{}, "shop", labels.Everything(), "")
			note(&o.counted, err == nil)
			note(&o.scaledUp, replicas > 1)
		}
	})
	return o
}

func TestStartAddsNoReplica(t *testing.T) {
	const (
		// Usage is served at the first scrape after an age of 2 s, or else when the autoscaler can count it.
		early = 2*time.Second + scrapePeriod
		late  = 10*time.Second + 2*scrapePeriod
	)
	for name, test := range map[string]struct {
		start
		servedBy time.Duration
	}{
		"new pod":                  {start{}, early},
		"after a sidecar":          {start{podAge: 40 * time.Second, sidecar: true}, early},
		"after a slow pull":        {start{podAge: 3 * time.Minute}, early},
		"at the end of the grace":  {start{podAge: 4*time.Minute + 45*time.Second}, late},
		"after a back-off":         {start{podAge: time.Hour}, late},
		"back-off, with a sidecar": {start{podAge: time.Hour, sidecar: true}, late},
		"restart in a new pod":     {start{podAge: 50 * time.Second, restart: true}, scrapePeriod},
		"restart in an old pod":    {start{podAge: time.Hour, restart: true}, scrapePeriod},
		"clock behind":             {start{skew: -20 * time.Second}, early},
		"clock far behind":         {start{skew: -time.Hour}, late},
		"clock ahead":              {start{skew: 20 * time.Second}, early},
	} {
		t.Run(name, func(t *testing.T) {
			for phase := time.Duration(0); phase < scrapePeriod; phase += 170 * time.Millisecond {
				idle := test.simulate(t, phase)
				if idle.scaledUp != 0 {
					t.Errorf("phase %s: an idle pod got a second replica at an age of %s", phase, idle.scaledUp)
				}
				if idle.served == 0 || idle.served > test.servedBy {
					t.Errorf("phase %s: first served at an age of %s, want at most %s", phase, idle.served, test.servedBy)
				}
				if idle.unserved > idle.served {
					t.Errorf("phase %s: no longer served at an age of %s", phase, idle.unserved)
				}
				if idle.counted == 0 {
					t.Errorf("phase %s: the autoscaler never counts the pod", phase)
				}
			}
		})
	}
}

func TestLoadAfterAStartAddsAReplica(t *testing.T) {
	for _, podAge := range []time.Duration{0, time.Hour} {
		for phase := time.Duration(0); phase < scrapePeriod; phase += 1700 * time.Millisecond {
			const limit = 10*time.Second + 2*scrapePeriod
			if busy := (start{podAge: podAge, load: 0.5}).simulate(t, phase); busy.scaledUp == 0 || busy.scaledUp > limit {
				t.Errorf("pod of %s, phase %s: scaled up at an age of %s, want at most %s", podAge, phase, busy.scaledUp, limit)
			}
		}
	}
}

func TestWithheldStartHasAReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newStartingPod(t, start{podAge: time.Hour}, time.Now().Add(-5*time.Second))
		p.setReady(p.appStart)
		p.scrape()
		w := p.do(newRequest(t, http.MethodGet, v1+"/namespaces/shop/pods/web", ""))
		if w.Code != http.StatusNotFound || !strings.Contains(w.Body.String(), "container app: it has just started") {
			t.Errorf("got %d %s", w.Code, w.Body)
		}
	})
}
