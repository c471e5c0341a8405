package api

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/history"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const (
	extended = v1alpha1.Path
	period   = 15 * time.Second
	mi       = 1 << 20
)

// A shop is a cluster whose samples pass through the store and the history. It must run in a
// synctest bubble. Node n1 is scraped and n2 never is.
type shop struct {
	rig
	running map[store.ContainerRef]*load
	scrapes int64
}

type load struct{ millicores, memory, total int64 }

func newShop() *shop {
	s := &shop{running: map[store.ContainerRef]*load{}}
	cfg := Config{Pods: new(inventory.Pods), Registerer: prometheus.NewRegistry(), WatchInterval: time.Second}
	cfg.History = history.New(cfg.Pods, func() {})
	cfg.Store = store.New(store.Config{Resolution: period, Observer: cfg.History})
	cfg.Nodes = inventory.NewNodes(func(n *corev1.Node) { cfg.Store.Add(&store.Target{Name: n.Name}) }, cfg.Store.Remove)
	s.rig = rig{cfg, New(cfg)}
	for _, name := range []string{"n1", "n2"} {
		allocatable := corev1.ResourceList{"cpu": apiresource.MustParse("4"), "memory": apiresource.MustParse("1Gi")}
		s.Nodes.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{Allocatable: allocatable}})
	}
	s.Pods.Put(shopPod("shop", "web-1", "n1", "web", "100Mi"))
	s.Pods.Put(shopPod("shop", "web-2", "n1", "web", "100Mi"))
	s.Pods.Put(shopPod("shop", "web-3", "n2", "web", "100Mi"))
	s.Pods.Put(shopPod("tools", "cron", "n2", "", ""))
	db := shopPod("shop", "db", "n1", "", "")
	db.Status.Phase, db.Spec.InitContainers = corev1.PodPending, []inventory.PartialContainer{{Name: "restore"}}
	s.Pods.Put(db)
	s.run("web-1", "app", 100, 50*mi)
	s.run("web-2", "app", 300, 30*mi)
	s.run("db", "restore", 200, 90*mi)
	s.scrape(5)
	return s
}

func shopPod(namespace, name, node, deployment, memoryLimit string) *inventory.PartialPod {
	var p inventory.PartialPod
	p.Metadata.Namespace, p.Metadata.Name, p.Spec.NodeName = namespace, name, node
	p.Spec.Containers = []inventory.PartialContainer{{Name: "app", Resources: inventory.Requirements{
		Requests: inventory.Quantities{CPU: "200m"}, Limits: inventory.Quantities{Memory: memoryLimit},
	}}}
	if deployment != "" {
		p.Metadata.Labels = map[string]string{"pod-template-hash": "5d"}
		p.Metadata.Owners = []inventory.PartialOwner{{Kind: "ReplicaSet", Name: deployment + "-5d", Controller: true}}
	}
	return &p
}

func (s *shop) run(pod, container string, millicores, memory int64) {
	ref := store.ContainerRef{Namespace: "shop", Pod: pod, Name: container}
	if s.running[ref] == nil {
		s.running[ref] = &load{total: 1}
	}
	s.running[ref].millicores, s.running[ref].memory = millicores, memory
}

// scrape scrapes n1 several times. The claim "data" and the node's filesystem grow by 1 Mi a second.
func (s *shop) scrape(times int) {
	for range times {
		time.Sleep(period)
		s.scrapes++
		now, seconds := time.Now(), s.scrapes*int64(period.Seconds())
		traffic := store.Traffic{Time: now.UnixMilli(), Rx: 1000 * seconds, Tx: 10 * seconds}
		report := &store.Report{
			Node:     store.Sample{Counter: store.Counter{Time: now.UnixMilli(), CPU: 1e9 * seconds}, Memory: 512 * mi},
			Detailed: true, Pods: []store.PodCounters{{Namespace: "shop", Name: "web-1", Traffic: traffic}},
		}
		for ref, l := range s.running {
			l.total += l.millicores * 1e3 * period.Milliseconds()
			report.Containers = append(report.Containers, store.ContainerSample{ContainerRef: ref, Sample: store.Sample{
				Counter: store.Counter{Time: now.UnixMilli(), CPU: l.total}, Memory: l.memory,
				Detail: store.Detail{RSS: l.memory / 2, Pressure: store.Pressure{CPU: store.Stall{Some: 1250, Known: true}}},
			}})
		}
		slices.SortFunc(report.Containers, func(a, b store.ContainerSample) int { return a.Compare(&b.ContainerRef) })
		fs := store.Filesystem{UsedBytes: seconds * mi, CapacityBytes: 3675 * mi, AvailableBytes: (3675 - seconds) * mi}
		s.Store.Put(store.Record{
			Status: v1alpha1.ScrapeStatus{Name: "n1", State: v1alpha1.OK}, Snapshot: s.Store.Next(&store.Target{Name: "n1"}, report),
			Disk: &store.Disk{Received: now, Node: fs, Pods: []store.PodDisk{
				{Namespace: "shop", Name: "db", Volumes: []store.Volume{{Name: "v", Claim: "data", Timestamp: now, Filesystem: fs}}},
			}},
		})
	}
}

func inShop(t *testing.T, test func(*testing.T, *shop)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newShop()) })
}

func expect[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("%s (-got +want):\n%s", what, diff)
	}
}

func lasting(d time.Duration) metav1.Duration { return metav1.Duration{Duration: d} }

func measured(millicores, memory int64) v1alpha1.Measurement {
	return v1alpha1.Measurement{Timestamp: metav1.Now(), Window: lasting(period), Usage: &v1alpha1.Usage{CPU: millicores * 1e6, Memory: memory}}
}

func TestPodUsage(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		requests, limits := v1alpha1.Resources{CPU: 200e6}, v1alpha1.Resources{Memory: 100 * mi}
		want := v1alpha1.PodStats{
			NodeName: "n1", Phase: corev1.PodRunning, Workload: v1alpha1.Workload{Kind: "Deployment", Name: "web"},
			Measurement: measured(100, 50*mi), Requests: requests, Limits: limits,
		}
		list := decode[v1alpha1.List[v1alpha1.PodUsage]](t, s.get(t, extended+"/podusages", "")).Items
		expect(t, "in a list", list[1].PodStats, want)
		expect(t, "not scraped", list[3].Absent, v1alpha1.Absent{"usage": "node n2 has not been scraped yet"})

		want.Details = v1alpha1.Details{RSSBytes: known(25 * mi), Pressure: &v1alpha1.Pressure{CPU: new(12.5)}}
		want.Containers = []v1alpha1.ContainerStats{{Name: "app", Measurement: want.Measurement, Requests: requests, Limits: limits, Details: want.Details}}
		want.Network = &v1alpha1.Network{Timestamp: metav1.Now(), Window: lasting(period), Receive: 1000, Transmit: 10}
		expect(t, "alone", decode[v1alpha1.PodUsage](t, s.get(t, extended+"/namespaces/shop/podusages/web-1", "")).PodStats, want)

		db := decode[v1alpha1.PodUsage](t, s.get(t, extended+"/namespaces/shop/podusages/db", ""))
		expect(t, "initializing", []any{db.Phase, db.Measurement, db.Absent, db.Containers[0].Init, db.Containers[1].Absent}, []any{
			corev1.PodPending, measured(200, 90*mi), v1alpha1.Absent{"network": notReported}, true, v1alpha1.Absent{"usage": "the kubelet does not report it as running"},
		})
	})
}

func TestPodWithAnUnmeasuredContainer(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.run("web-1", "late", 900, mi)
		s.run("web-2", "finished", 0, 0)
		s.scrape(1)
		list := decode[v1alpha1.List[v1alpha1.PodUsage]](t, s.get(t, extended+"/podusages?names=shop/web-1,shop/web-2&window=5m", "")).Items
		switch got := list[0]; {
		case got.Usage != nil:
			t.Errorf("while a running container has no usage: the pod's usage: got %+v, want none", got.Usage)
		case !strings.Contains(got.Absent["usage"], "container late"):
			t.Errorf("while a running container has no usage: the explanation %q does not name the container", got.Absent["usage"])
		case got.History.CPU.Measured != lasting(4*period):
			t.Errorf("while a running container has no usage: the length of the history: got %v, want %v", got.History.CPU.Measured, lasting(4*period))
		}
		expect(t, "with a finished container", list[1].Measurement, measured(300, 30*mi))

		why := func(p *inventory.PartialPod) string {
			s.Pods.Put(p)
			return decode[v1alpha1.PodUsage](t, s.get(t, extended+"/namespaces/shop/podusages/"+p.Metadata.Name, "")).Absent["usage"]
		}
		omitted := shopPod("shop", "web-2", "n1", "", "")
		omitted.Spec.Containers = append(omitted.Spec.Containers, inventory.PartialContainer{Name: "proxy"})
		if got := why(omitted); !strings.HasPrefix(got, "container proxy: ") {
			t.Errorf("a container that the kubelet omits: got %q", got)
		}
		crashed := shopPod("shop", "crashed", "n1", "", "")
		crashed.Status.Containers = []inventory.PartialStatus{{Name: "app"}}
		crashed.Status.Containers[0].State.Waiting = &struct{}{}
		expect(t, "in a crash loop", why(crashed), "none of its containers is running")
	})
}

func TestHistory(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.scrape(3) // until 2m0s
		s.run("web-1", "app", 500, 80*mi)
		s.scrape(1)
		s.run("web-1", "app", 100, 60*mi)
		s.scrape(3)
		get := func(params string) *v1alpha1.History {
			return decode[v1alpha1.PodUsage](t, s.get(t, extended+"/namespaces/shop/podusages/web-1?"+params, "")).History
		}
		expect(t, "two minutes", get("window=2m&series=true"), &v1alpha1.History{
			Start: metav1.NewTime(time.Now().Add(-2 * time.Minute)),
			CPU: &v1alpha1.Series{
				Mean: 150e6, Peak: 500e6, Measured: lasting(2 * time.Minute),
				Means: []*int64{known(100e6), known(200e6), nil}, Peaks: []*int64{known(100e6), known(500e6), nil},
			},
			Memory: &v1alpha1.Series{
				Mean: 115 * mi / 2, Peak: 80 * mi, Measured: lasting(2 * time.Minute),
				Means: []*int64{known(50 * mi), known(65 * mi), nil}, Peaks: []*int64{known(50 * mi), known(80 * mi), nil},
			},
		})
		expect(t, "one minute", get("window=1m").CPU, &v1alpha1.Series{Mean: 200e6, Peak: 500e6, Measured: lasting(time.Minute)})
		expect(t, "buckets by default", len(get("series=true").CPU.Means), 61)
	})
}

func TestNodeUsageAndGrowth(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		if early := decode[v1alpha1.VolumeMetrics](t, s.get(t, extended+"/namespaces/shop/volumemetrics/data", "")); early.Growth != nil || early.Absent["growth"] == "" {
			t.Errorf("after a minute: got %+v, want no growth yet, and the reason", early)
		}
		s.scrape(8)
		growth := &v1alpha1.Growth{Window: lasting(3 * time.Minute), BytesPerSecond: new(float64(mi))} // too early for a forecast
		n1 := decode[v1alpha1.NodeUsage](t, s.get(t, extended+"/nodeusages/n1?window=1h", ""))
		expect(t, "peaks", []int64{n1.History.CPU.Peak, n1.History.Memory.Peak, n1.History.Used.Peak}, []int64{1e9, 512 * mi, 195 * mi})
		n1.History = nil
		expect(t, "n1", n1.NodeStats, v1alpha1.NodeStats{
			Measurement: measured(1000, 512*mi), Allocatable: v1alpha1.Resources{CPU: 4e9, Memory: 1 << 30}, Pods: 3, Requests: v1alpha1.Resources{CPU: 600e6},
			Filesystem: &v1alpha1.Filesystem{Timestamp: metav1.Now(), UsedBytes: 195 * mi, CapacityBytes: 3675 * mi, AvailableBytes: 3480 * mi, Growth: growth},
			Absent:     v1alpha1.Absent{"network": notReported, "pressure": notReported, "rssBytes": notReported},
		})
		n2 := decode[v1alpha1.NodeUsage](t, s.get(t, extended+"/nodeusages/n2?series=true", ""))
		if n2.Usage != nil {
			t.Errorf("n2: got the usage %+v, want none", n2.Usage)
		}
		for _, field := range []string{"usage", "filesystem", "history"} {
			if n2.Absent[field] == "" {
				t.Errorf("n2: the absence of %s is not explained: %v", field, n2.Absent)
			}
		}
		volume := decode[v1alpha1.VolumeMetrics](t, s.get(t, extended+"/namespaces/shop/volumemetrics/data?series=true", ""))
		expect(t, "volume", []any{volume.Growth, volume.History.Used.Peaks[60]}, []any{growth, known(195 * mi)})

		s.scrape(32)
		volume = decode[v1alpha1.VolumeMetrics](t, s.get(t, extended+"/namespaces/shop/volumemetrics/data", ""))
		expect(t, "the forecast after eleven minutes", volume.Growth.TimeUntilFull, new(lasting(50*time.Minute)))
	})
}

func TestHistoryDisabled(t *testing.T) {
	r := smallCluster(false)
	for _, path := range []string{"/nodeusages?", "/podusages?details=true&", "/volumemetrics?"} {
		if got := string(r.get(t, extended+path+"window=5m", "")); !strings.Contains(got, `"history":"`+historyDisabled) {
			t.Errorf("%s: got %s", path, got)
		}
	}
}

// Summaries are costly, so a request must cause only those to be fetched that it needs.
func TestDemandForSummaries(t *testing.T) {
	all := []store.Scope{store.NodesWithClaims, store.AllNodes}
	for path, want := range map[string][]store.Scope{
		"/podusages": nil, "/nodeusages": nil, "/workloadusages": nil, "/volumemetrics": {store.NodesWithClaims},
		"/podusages?details=true": all, "/nodeusages/n1": all, "/podstoragemetrics": all,
	} {
		r := smallCluster(false)
		var awaited, demanded []store.Scope
		r.cfg.AwaitStorage = func(_ context.Context, scope store.Scope) { awaited = all[:scope+1] }
		r.get(t, extended+path, "")
		for _, scope := range all {
			if !r.Store.Demanded(scope).IsZero() {
				demanded = append(demanded, scope)
			}
		}
		expect(t, path+": demanded", demanded, want)
		expect(t, path+": awaited", awaited, want)
	}
}

func TestTotals(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		expect(t, "workload", decode[v1alpha1.WorkloadUsage](t, s.get(t, extended+"/namespaces/shop/workloadusages/deployment.web", "")).Totals, v1alpha1.Totals{
			Workload: v1alpha1.Workload{Kind: "Deployment", Name: "web"}, Pods: 3, MeasuredPods: 2,
			Usage: &v1alpha1.Usage{CPU: 400e6, Memory: 80 * mi}, Requests: v1alpha1.Resources{CPU: 400e6}, Limits: v1alpha1.Resources{Memory: 200 * mi},
		})
		all := decode[v1alpha1.List[v1alpha1.NamespaceUsage]](t, s.get(t, extended+"/namespaceusages", "")).Items
		expect(t, "a namespace with an unlimited pod", all[0].Totals, v1alpha1.Totals{
			Pods: 4, MeasuredPods: 3, Usage: &v1alpha1.Usage{CPU: 600e6, Memory: 170 * mi}, Requests: v1alpha1.Resources{CPU: 600e6},
		})
		expect(t, "an unmeasured namespace", all[1].Totals, v1alpha1.Totals{Pods: 1, Absent: v1alpha1.Absent{"usage": "none of its pods is measured; podusages give the reasons"}})
	})
}

func TestExtendedSelection(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		for path, want := range map[string]string{
			v1 + "/pods?window=x&names=shop/db":                                   "web-1 web-2",
			extended + "/podusages":                                               "db web-1 web-2 web-3 cron",
			extended + "/podusages?fieldSelector=spec.nodeName%3Dn2":              "web-3 cron",
			extended + "/podusages?names=tools/cron,shop/db,shop/x,shop/db":       "db cron",
			extended + "/podusages?names=":                                        "",
			extended + "/podusages?names=shop/db&fieldSelector=metadata.name%3Dx": "",
			extended + "/namespaces/shop/podusages?names=cron,web-2":              "web-2",
			extended + "/podusages?sortBy=cpu":                                    "web-2 db web-1 web-3 cron",
			extended + "/podusages?sortBy=memory&top=2":                           "db web-1",
			extended + "/nodeusages?names=n2&sortBy=cpu&top=9":                    "n2",
			extended + "/workloadusages":                                          "deployment.web pod.db pod.cron",
			extended + "/workloadusages?sortBy=memory&top=1":                      "pod.db",
			extended + "/workloadusages?fieldSelector=spec.nodeName%3Dn2":         "deployment.web pod.cron",
			extended + "/namespaceusages?labelSelector=pod-template-hash":         "shop",
			extended + "/namespaceusages?fieldSelector=metadata.name%3Dtools":     "tools",
			extended + "/volumemetrics?fieldSelector=spec.nodeName%3Dn1":          "data",
			extended + "/volumemetrics?fieldSelector=spec.nodeName%3Dn2":          "",
			extended + "/volumemetrics?names=shop/other":                          "",
			extended + "/podstoragemetrics?fieldSelector=spec.nodeName!%3Dn1":     "",
		} {
			var names []string
			for _, item := range decode[metav1.PartialObjectMetadataList](t, s.get(t, path, "")).Items {
				names = append(names, item.Name)
			}
			expect(t, path, strings.Join(names, " "), want)
		}
	})
}

func TestExtendedTables(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		for path, want := range map[string]string{
			"/namespaces/shop/podusages/web-2": "[web-2 300m 30Mi 150% <none> <none> 30% Running deployment/web n1 <none>]",
			"/namespaces/tools/podusages":      "[cron" + strings.Repeat(" <unknown>", 6) + " Running pod/cron n2 node n2 has not been scraped yet]",
			"/nodeusages":                      "[n1 1000m 512Mi 25% 50% 3 15% 0% <none>]",
			"/workloadusages":                  "[deployment.web 2/3 400m 80Mi 100% <none> <none> 40%]",
			"/volumemetrics":                   "[data 75Mi 3.5Gi 2% db 0s ago 3.5Gi <unknown> n1 <unknown>]",
		} {
			table := decode[metav1.Table](t, s.get(t, extended+path, asTable))
			expect(t, path, []any{fmt.Sprint(table.Rows[0].Cells), len(table.Rows[0].Cells)}, []any{want, len(table.ColumnDefinitions)})
		}
	})
}

func TestInvalidParameters(t *testing.T) {
	r := smallCluster(false)
	for path, want := range map[string]string{
		"/podusages?window=90s":                        `window: Invalid value: "90s": must be whole minutes from 1m to 7d`,
		"/podusages?window=8d":                         "must be whole minutes",
		"/podusages?series=maybe":                      "must be true or false",
		"/podusages?names=web":                         `"web" must be NAMESPACE/NAME`,
		"/namespaces/a/podusages?names=b/web":          `"b/web" must be a name without a namespace`,
		"/podusages?sortBy=disk":                       "must be cpu or memory",
		"/podusages?top=5":                             "requires sortBy",
		"/podusages?sortBy=cpu&watch=true":             "not supported in a watch",
		"/nodeusages/n1?names=n2":                      "not supported in a get",
		"/namespaceusages?window=5m":                   "not supported by namespaceusages",
		"/nodeusages?fieldSelector=spec.nodeName%3Dn1": "not a known field selector",
		"/podusages?watch=true&resourceVersion=x":      "must be a number",
	} {
		w := r.do(newRequest(t, http.MethodGet, extended+path, ""))
		if got := decode[metav1.Status](t, w.Body.Bytes()); w.Code != http.StatusBadRequest || !strings.Contains(got.Message, want) {
			t.Errorf("%s: got %d %q, want 400 %q", path, w.Code, got.Message, want)
		}
	}
}

// FuzzParameters checks that no parameter makes a list leave the namespace of its path.
func FuzzParameters(f *testing.F) {
	f.Add("web,new", "15m", "cpu", "2")
	f.Add("b/web,,/", "-1h", "", "x")
	r := smallCluster(false)
	f.Fuzz(func(t *testing.T, names, window, sortBy, top string) {
		params := url.Values{"names": {names}, "window": {window}, "sortBy": {sortBy}, "top": {top}}
		w := r.do(newRequest(t, http.MethodGet, extended+"/namespaces/a/podusages?"+params.Encode(), ""))
		switch {
		case w.Code == http.StatusBadRequest:
		case w.Code != http.StatusOK:
			t.Errorf("got %d %s, want 200 or 400", w.Code, w.Body)
		case strings.Contains(w.Body.String(), `"namespace":"b"`):
			t.Errorf("the response has a pod of another namespace: %s", w.Body)
		}
	})
}

func BenchmarkExtendedList(b *testing.B) {
	r := newRig(false)
	r.fill(1000)
	for _, path := range []string{"podusages", "podusages?sortBy=cpu&top=50", "workloadusages", "namespaceusages", "nodeusages"} {
		b.Run(path, func(b *testing.B) {
			req, w := newRequest(b, http.MethodGet, extended+"/"+path, ""), &sink{ResponseWriter: httptest.NewRecorder()}
			b.ReportAllocs()
			for b.Loop() {
				r.ServeHTTP(w, req)
			}
			b.ReportMetric(float64(w.total/b.N), "sent-B/op")
		})
	}
}
