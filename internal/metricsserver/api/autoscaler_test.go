package api

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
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

// A score sums up how the autoscaler fared with one source of usage in some lives.
type score struct {
	// added and removed are the replicas by which the autoscaler went beyond what the load ever needed.
	added, removed int32
	// lag is the time from a change of the load until the autoscaler asked for the replicas that it needed.
	lag time.Duration
}

func (s *score) add(other score) {
	s.added += other.added
	s.removed += other.removed
	s.lag += other.lag
}

// A reader is a client of one server, as the autoscaler has it.
type reader struct {
	t      *testing.T
	server http.Handler
	client hpametrics.MetricsClient
	// waits has, for each new pod, the time from the start of its app until its usage was first served.
	waits map[string]time.Duration
}

func newReader(t *testing.T, server http.Handler) *reader {
	r := &reader{t: t, server: server, waits: map[string]time.Duration{}}
	client, err := metricsclient.NewForConfig(&rest.Config{Host: "http://metrics.invalid", Transport: r, QPS: -1})
	testkit.Must(t, err)
	r.client = hpametrics.NewRESTMetricsClient(client, nil, nil)
	return r
}

func (r *reader) RoundTrip(request *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	r.server.ServeHTTP(w, newRequest(r.t, request.Method, request.URL.String(), request.Header.Get("Accept")))
	return w.Result(), nil
}

// usage returns the usage of one container of each pod, or with "" of whole pods.
func (r *reader) usage(l *life, container string) hpametrics.PodMetricsInfo {
	usage, _, _ := r.client.GetResourceMetric(r.t.Context(), l.resource, "shop", labels.Everything(), container) // An empty list is an error.
	return usage
}

// recordWaits records the new pods that are served for the first time.
func (r *reader) recordWaits(l *life, at time.Duration) {
	for _, p := range l.pods {
		if _, wasServed := r.waits[p.name]; wasServed || p.created < 0 || at < p.app[0].started {
			continue
		}
		if _, isServed := r.usage(l, "app")[p.name]; isServed {
			r.waits[p.name] = at - p.app[0].started
		}
	}
}

// An observer is upstream's replica calculator in one life. It has neither a tolerance nor a stabilization
// window, so every recommendation counts.
type observer struct {
	score
	hasFollowed bool
}

// recommend returns the replicas for a usage, and false if there is no recommendation.
func (l *life) recommend(t *testing.T, pods corelisters.PodLister, usage hpametrics.PodMetricsInfo) (int32, bool) {
	// These are the defaults of kube-controller-manager.
	calculator := podautoscaler.NewReplicaCalculator(fixedUsage{usage: usage}, pods, 5*time.Minute, 30*time.Second)
	replicas, _, _, _, err := calculator.GetResourceReplicas(t.Context(), l.replicas, 100*targetShare, l.resource, podautoscaler.Tolerances{}, "shop", labels.Everything(), "")
	return min(replicas, maxScale*l.replicas), err == nil
}

// record scores one recommendation. If it may be right by chance, it does not count as following the load.
func (o *observer) record(l *life, at time.Duration, got int32, mayBeChance bool) {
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

// The sources of usage, other than the candidates.
const fromUpstream, fromHoldfast = "upstream", "Holdfast"

// A comparison sums up some lives, for each source of usage.
type comparison struct {
	scores map[string]score
	// changes counts the changes of load that the autoscaler followed with upstream's server. Only those add to
	// the lag, because the others would add the same to both sides of a ratio.
	changes int
	// waits are those of the readers of the two servers.
	waits map[string][]time.Duration
}

func newComparison() *comparison {
	return &comparison{scores: map[string]score{}, waits: map[string][]time.Duration{}}
}

func (c *comparison) add(l *life, observers map[string]*observer, readers map[string]*reader) {
	isChange := observers[fromUpstream].hasFollowed
	if isChange {
		c.changes++
	}
	for source, o := range observers {
		s := o.score
		if !isChange {
			s.lag = 0
		} else if !o.hasFollowed {
			s.lag = lifeEnd - l.loadChange
		}
		s.add(c.scores[source])
		c.scores[source] = s
	}
	for source, r := range readers {
		c.waits[source] = slices.AppendSeq(c.waits[source], maps.Values(r.waits))
	}
}

func (c *comparison) row(source string) string {
	s, upstream := c.scores[source], c.scores[fromUpstream]
	return fmt.Sprintf("%d needless replicas added (%.2f), %d needed ones removed (%.2f), load followed after %.1f s (%.3f)",
		s.added, float64(s.added)/float64(upstream.added), s.removed, float64(s.removed)/float64(upstream.removed),
		s.lag.Seconds()/float64(c.changes), float64(s.lag)/float64(upstream.lag))
}

func (c *comparison) meanWait(source string) time.Duration {
	var sum time.Duration
	for _, wait := range c.waits[source] {
		sum += wait
	}
	return sum / time.Duration(len(c.waits[source]))
}

// simulate runs a life in a synctest bubble. Both servers scrape at the same random phase, so that their scores
// differ by their rules and not by luck. It returns an observer for each source of usage, and the reader
// of each server.
func (l *life) simulate(t *testing.T, random *rand.Rand) (map[string]*observer, map[string]*reader) {
	holdfast := newRigWith(store.Config{Resolution: l.resolution}, false)
	holdfast.Nodes.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
	pods := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	lister := corelisters.NewPodLister(pods)
	upstream := &upstreamModel{resolution: l.resolution, api: lister.Pods("shop")}
	readers := map[string]*reader{fromHoldfast: newReader(t, holdfast.Handler), fromUpstream: newReader(t, upstream)}
	observers := map[string]*observer{fromHoldfast: {}, fromUpstream: {}}
	candidates := candidates()
	for _, c := range candidates {
		observers[c.name] = &observer{}
	}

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
			for _, r := range readers {
				r.recordWaits(l, at)
			}
			continue
		}
		nextSync += syncPeriod
		usages := map[string]hpametrics.PodMetricsInfo{fromHoldfast: readers[fromHoldfast].usage(l, ""), fromUpstream: readers[fromUpstream].usage(l, "")}
		for _, c := range candidates {
			usages[c.name] = c.apply(l, zero, usages[fromHoldfast])
		}
		// Upstream serves a sidecar's usage as that of its whole pod, which looks as if the load had fallen.
		mayBeChance := upstream.omitsAnApp()
		for source, usage := range usages {
			if replicas, ok := l.recommend(t, lister, usage); ok {
				observers[source].record(l, at, replicas, mayBeChance)
			}
		}
	}
	return observers, readers
}

// TestAutoscalerFaresAsWithUpstream is the source of the tables in the metrics server's README.
func TestAutoscalerFaresAsWithUpstream(t *testing.T) {
	const lives = 1000
	all, onMemory := newComparison(), newComparison()
	seed := testkit.Seed(t)
	for i := range uint64(lives) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, i))
			l := newLife(random)
			observers, readers := l.simulate(t, random)
			all.add(l, observers, readers)
			if l.resource == corev1.ResourceMemory {
				onMemory.add(l, observers, readers)
			}
		})
	}
	for _, source := range slices.Sorted(maps.Keys(all.scores)) {
		t.Logf("%s: %s\nof those, for memory: %s", source, all.row(source), onMemory.row(source))
	}

	compare := func(what string, got, limit float64) {
		t.Helper()
		// In a few lives the servers differ by chance, in either direction. One percent allows for that.
		if isWithin := limit > 0 && got <= limit*1.01; !isWithin {
			t.Errorf("%s: got %v, want at most upstream's %v", what, got, limit)
		}
	}
	holdfast, upstream := all.scores[fromHoldfast], all.scores[fromUpstream]
	compare("needless replicas added", float64(holdfast.added), float64(upstream.added))
	// An autoscaler reads one resource, so fewer replicas for CPU do not make up for more for memory.
	compare("of those, for memory", float64(onMemory.scores[fromHoldfast].added), float64(onMemory.scores[fromUpstream].added))
	compare("needed replicas removed", float64(holdfast.removed), float64(upstream.removed))
	compare("seconds until a change of load is followed", holdfast.lag.Seconds(), upstream.lag.Seconds())
	wait, upstreamWait := all.meanWait(fromHoldfast).Seconds(), all.meanWait(fromUpstream).Seconds()
	t.Logf("a new pod is served after %.1f s, by upstream after %.1f s", wait, upstreamWait)
	compare("seconds until a new pod is served", wait, upstreamWait)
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
