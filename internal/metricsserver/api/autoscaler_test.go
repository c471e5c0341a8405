package api

import (
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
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
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	// The autoscaler reads every syncPeriod, from the beginning of a life's event until lifeEnd.
	syncPeriod = 15 * time.Second
	lifeEnd    = 4 * time.Minute
	// maxScale is the autoscaler's maxReplicas, as a multiple of the replicas that a life begins with.
	maxScale = 3
)

// A score sums up how one server fared in some lives.
type score struct {
	// added and removed are the replicas by which the autoscaler went beyond what the load ever needed.
	added, removed int32
	// lag is the time from a change of the load until the autoscaler asked for the replicas that it needed.
	lag time.Duration
	// wait is the time from the start of a new pod's app until the autoscaler first got the pod's usage.
	wait          time.Duration
	changes, pods int // how many times lag and wait add up
}

func (s *score) add(other score) {
	s.added += other.added
	s.removed += other.removed
	s.lag += other.lag
	s.wait += other.wait
	s.changes += other.changes
	s.pods += other.pods
}

// An observer is upstream's replica calculator, reading from one server. It has neither a tolerance nor a
// stabilization window, so every recommendation counts.
type observer struct {
	t          *testing.T
	server     http.Handler
	client     hpametrics.MetricsClient
	calculator *podautoscaler.ReplicaCalculator

	score
	hasFollowed bool
	served      map[string]bool
}

func newObserver(t *testing.T, server http.Handler, pods cache.Indexer) *observer {
	o := &observer{t: t, server: server, served: map[string]bool{}}
	client, err := metricsclient.NewForConfig(&rest.Config{Host: "http://metrics.invalid", Transport: o, QPS: -1})
	testkit.Must(t, err)
	o.client = hpametrics.NewRESTMetricsClient(client, nil, nil)
	// These are the defaults of kube-controller-manager.
	o.calculator = podautoscaler.NewReplicaCalculator(o.client, corelisters.NewPodLister(pods), 5*time.Minute, 30*time.Second)
	return o
}

func (o *observer) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	o.server.ServeHTTP(w, newRequest(o.t, r.Method, r.URL.String(), r.Header.Get("Accept")))
	return w.Result(), nil
}

// sync scores one recommendation. Without any usage there is none. If it may be right by chance, it does not
// count as following the load.
func (o *observer) sync(l *life, at time.Duration, mayBeChance bool) {
	got, _, _, _, err := o.calculator.GetResourceReplicas(o.t.Context(), l.replicas, 100*targetShare, l.resource, podautoscaler.Tolerances{}, "shop", labels.Everything(), "")
	if err != nil {
		return
	}
	got = min(got, maxScale*l.replicas)
	needed := l.replicas
	if at > l.loadChange {
		needed = l.needs(l.loadAfter)
	}
	o.added = max(o.added, got-max(l.replicas, needed))
	o.removed = max(o.removed, min(l.replicas, needed)-got)

	follows := needed > l.replicas && got >= needed || needed < l.replicas && got <= needed
	if follows && !o.hasFollowed && !mayBeChance {
		o.hasFollowed = true
		o.lag = at - l.loadChange
	}
}

// afterScrape scores the new pods that are served for the first time.
func (o *observer) afterScrape(l *life, at time.Duration) {
	for _, p := range l.pods {
		if p.created < 0 || at < p.app[0].started || o.served[p.name] {
			continue
		}
		usage, _, _ := o.client.GetResourceMetric(o.t.Context(), l.resource, "shop", labels.Everything(), "app") // An empty list is an error.
		if _, isServed := usage[p.name]; isServed {
			o.served[p.name] = true
			o.wait += at - p.app[0].started
			o.pods++
		}
	}
}

// putPod gives the metrics server a pod, in the way of its watch.
func (r rig) putPod(t *testing.T, pod *corev1.Pod) {
	data, err := pod.Marshal()
	testkit.Must(t, err)
	var partial inventory.PartialPod
	testkit.Must(t, partial.Unmarshal(data))
	r.Pods.Put(&partial)
}

func (r rig) putReport(node string, report *store.Report) {
	record := store.Record{Snapshot: r.Store.Next(&store.Target{Name: node}, report)}
	record.Status.Name = node
	r.Store.Put(record)
}

// simulate runs a life in a synctest bubble. Both servers scrape at the same random phase, so that their scores
// differ by their rules and not by luck.
func (l *life) simulate(t *testing.T, random *rand.Rand) (holdfastScore, upstreamScore score) {
	holdfast := newRigWith(store.Config{Resolution: l.resolution}, false)
	holdfast.Nodes.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
	pods := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	upstream := &upstreamModel{resolution: l.resolution, api: corelisters.NewPodLister(pods).Pods("shop")}
	observers := []*observer{newObserver(t, holdfast.Handler, pods), newObserver(t, upstream, pods)}

	phase := func(period time.Duration) time.Duration {
		return time.Duration(random.Int64N(int64(period))).Truncate(time.Millisecond)
	}
	zero := time.Now().Add(3*time.Minute + phase(time.Second))
	nextScrape, nextSync := phase(l.resolution)-3*time.Minute, phase(syncPeriod)
	for nextSync < lifeEnd {
		at := min(nextScrape, nextSync)
		time.Sleep(time.Until(zero.Add(at)))
		var existing []any
		holdfast.Pods.BeginList()
		for _, p := range l.pods {
			if pod := l.object(p, zero, at); pod != nil {
				existing = append(existing, pod)
				holdfast.putPod(t, pod)
			}
		}
		holdfast.Pods.EndList()
		testkit.Must(t, pods.Replace(existing, ""))

		if at == nextScrape {
			nextScrape += l.resolution
			holdfast.putReport("n", l.report(zero, at))
			upstream.scrape(l.report(zero, at))
			for _, o := range observers {
				o.afterScrape(l, at)
			}
			continue
		}
		nextSync += syncPeriod
		for _, o := range observers {
			// Upstream serves a sidecar's usage as that of its whole pod, which looks as if the load had fallen.
			o.sync(l, at, upstream.omitsAnApp())
		}
	}

	for _, o := range observers {
		if l.needs(l.loadAfter) != l.replicas {
			o.changes = 1
			if !o.hasFollowed {
				o.lag = lifeEnd - l.loadChange
			}
		}
	}
	return observers[0].score, observers[1].score
}

// TestAutoscalerFaresAsWithUpstream is the source of the table in docs/cluster/metrics-server.md.
func TestAutoscalerFaresAsWithUpstream(t *testing.T) {
	const lives = 500
	var holdfast, upstream, holdfastOnMemory, upstreamOnMemory score
	seed := testkit.Seed(t)
	for i := range uint64(lives) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, i))
			l := newLife(random)
			h, u := l.simulate(t, random)
			holdfast.add(h)
			upstream.add(u)
			if l.resource == corev1.ResourceMemory {
				holdfastOnMemory.add(h)
				upstreamOnMemory.add(u)
			}
		})
	}

	compare := func(what string, got, limit float64) {
		t.Helper()
		t.Logf("%s: %.1f, upstream %.1f, ratio %.2f", what, got, limit, got/limit)
		// In a few lives the servers differ by chance, in either direction. One percent allows for that.
		if isWithin := limit > 0 && got <= limit*1.01; !isWithin {
			t.Errorf("%s: got %v, want at most upstream's %v", what, got, limit)
		}
	}
	compare("needless replicas added", float64(holdfast.added), float64(upstream.added))
	// An autoscaler reads one resource, so fewer replicas for CPU do not make up for more for memory.
	compare("of those, for memory", float64(holdfastOnMemory.added), float64(upstreamOnMemory.added))
	compare("needed replicas removed", float64(holdfast.removed), float64(upstream.removed))
	compare("seconds until a change of load is followed", holdfast.lag.Seconds()/float64(holdfast.changes), upstream.lag.Seconds()/float64(upstream.changes))
	compare("seconds until a new pod is served", holdfast.wait.Seconds()/float64(holdfast.pods), upstream.wait.Seconds()/float64(upstream.pods))
}

func TestYoungContainerIsOnlyInHoldfastsAPI(t *testing.T) {
	for age, isServed := range map[time.Duration]bool{2 * time.Second: false, 9999 * time.Millisecond: false, 10 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRigWith(store.Config{Resolution: 15 * time.Second}, false)
			r.Nodes.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
			l := &life{loadBefore: 0.2, loadAfter: 0.2, pods: []*lifePod{{name: "web", deleted: forever, app: []run{{ended: forever}}}}}
			zero := time.Now().Add(-age)
			r.putPod(t, l.object(l.pods[0], zero, age))
			r.putReport("n", l.report(zero, age))

			w := r.do(newRequest(t, http.MethodGet, v1+"/namespaces/shop/pods/web", ""))
			isWithheld := w.Code == http.StatusNotFound && strings.Contains(w.Body.String(), "container app: it has just started")
			if isServed && w.Code != http.StatusOK || !isServed && !isWithheld {
				t.Errorf("metrics.k8s.io at an age of %s: got %d %s", age, w.Code, w.Body)
			}
			pod := decode[v1alpha1.PodUsage](t, r.get(t, extended+"/namespaces/shop/podusages/web", ""))
			if pod.Usage == nil || pod.Usage.Memory != 20<<20 {
				t.Errorf("podusages at an age of %s: got %+v, %v, want 20 MiB", age, pod.Usage, pod.Absent)
			}
		})
	}
}
