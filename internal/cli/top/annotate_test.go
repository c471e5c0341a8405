package top

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// metricsServer serves one list, at exactly one path and query.
func metricsServer[T any](t *testing.T, uri string, items ...T) *Source {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got := r.URL.RequestURI(); got != v1alpha1.Path+uri {
			t.Errorf("got a request for %s, want %s", got, uri)
		}
		if err := json.NewEncoder(w).Encode(v1alpha1.List[T]{Items: items}); err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(server.Close)
	return New(corev1.NewForConfigOrDie(&rest.Config{Host: server.URL}))
}

func reportOf(t *testing.T, scope Scope) *Report {
	t.Helper()
	r, err := cluster(t).Report(t.Context(), scope)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// expectTable compares the output of write, in which runs of spaces count as one.
func expectTable(t *testing.T, write func(*bytes.Buffer) error, want ...string) {
	t.Helper()
	var b bytes.Buffer
	if err := write(&b); err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(b.String()) {
		got = append(got, strings.Join(strings.Fields(line), " "))
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
}

// series returns a Series with these peaks. A negative one was not measured.
func series(mean int64, peaks ...int64) *v1alpha1.Series {
	s := &v1alpha1.Series{Mean: mean, Peaks: make([]*int64, len(peaks))}
	for i := range peaks {
		if peaks[i] >= 0 {
			s.Peak, s.Peaks[i] = max(s.Peak, peaks[i]), &peaks[i]
		}
	}
	return s
}

func inDefault(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "default", Name: name}
}

func TestAnnotatedPods(t *testing.T) {
	requests, limits := v1alpha1.Resources{CPU: 100e6, Memory: 80 << 20}, v1alpha1.Resources{Memory: 50 << 20}
	history := &v1alpha1.History{CPU: series(200e6, -1, 100e6, 700e6), Memory: series(30<<20, -1, 0, 48<<20)}
	scope := Scope{Node: "a", Namespace: "default", Details: true, Window: 2 * time.Minute}
	r := reportOf(t, scope)
	err := metricsServer(t, "/namespaces/default/podusages?details=true&fieldSelector=spec.nodeName%3Da&series=true&window=2m0s",
		v1alpha1.PodUsage{ObjectMeta: inDefault("web"), PodStats: v1alpha1.PodStats{
			NodeName: "a", Requests: requests, Limits: limits, History: history,
			Details:    v1alpha1.Details{RSSBytes: new(int64(20 << 20)), Network: &v1alpha1.Network{Receive: 2048, Transmit: 7}, Pressure: &v1alpha1.Pressure{CPU: new(12.2), IO: new(0.0)}},
			Containers: []v1alpha1.ContainerStats{{Name: "app", Limits: limits}},
		}},
		v1alpha1.PodUsage{ObjectMeta: inDefault("db"), PodStats: v1alpha1.PodStats{NodeName: "a", Absent: v1alpha1.Absent{"history": "too new"}}},
	).AnnotatePods(t.Context(), r, scope)
	if err != nil || !cmp.Equal(r.NoHistory, []string{"too new"}) {
		t.Fatalf("got %v, and no history because %q", err, r.NoHistory)
	}
	expectTable(t, func(b *bytes.Buffer) error { return PrintPods(b, r.Pods, cli.Table) },
		"NAMESPACE POD CPU MEMORY STORAGE CPU/REQ CPU/LIM MEM/REQ MEM/LIM CPU-MEAN CPU-PEAK CPU-TREND MEM-MEAN MEM-PEAK MEM-TREND",
		"default web 250m 40Mi 4.0Ki 250% - 50% 80% 200m 700m ·▂█ 30Mi 48Mi ·▁█",
		"default db 20m 900Mi 100Mi - - - - - - - - - -")
	r.Pods[0].Metrics.History = nil
	expectTable(t, func(b *bytes.Buffer) error { return PrintPods(b, r.Pods[:1], cli.Wide) },
		"NAMESPACE POD CPU MEMORY STORAGE INODES SWAP PROCESSES RECEIVED SENT NODE CPU/REQ CPU/LIM MEM/REQ MEM/LIM RSS PRESSURE RX/S TX/S",
		"default web 250m 40Mi 4.0Ki 12 - - - - a 250% - 50% 80% 20Mi 12%/-/0% 2.0Ki 7")
	expectTable(t, func(b *bytes.Buffer) error { return PrintContainers(b, Containers(r.Pods[:1]), cli.Table) },
		"NAMESPACE POD CONTAINER CPU MEMORY STORAGE CPU/REQ CPU/LIM MEM/REQ MEM/LIM",
		"default web side - - 8.0Ki - - - -",
		"default web app 250m 40Mi 8.0Ki - - - 80%")
}

func TestActivity(t *testing.T) {
	perSecond := func(n int64) *v1alpha1.Series {
		return &v1alpha1.Series{Mean: n, Measured: metav1.Duration{Duration: 1024 * time.Second}}
	}
	workload := func(name string, a v1alpha1.Activity, h *v1alpha1.History) v1alpha1.WorkloadUsage {
		return v1alpha1.WorkloadUsage{ObjectMeta: inDefault(name), Totals: v1alpha1.Totals{Workload: v1alpha1.Workload{Kind: "Job", Name: name}, Activity: a, History: h}}
	}
	source := metricsServer(t, "/workloadusages?series=true&window=1h0m0s",
		workload("busy-now",
			v1alpha1.Activity{DiskRead: new(int64(0)), DiskWritten: new(int64(2 << 20)), Throttled: new(int64(50_00))},
			&v1alpha1.History{DiskRead: perSecond(0), DiskWritten: perSecond(2 << 10), Throttled: perSecond(5_00)}),
		workload("busy-before", v1alpha1.Activity{}, &v1alpha1.History{DiskRead: perSecond(20), DiskWritten: perSecond(20 << 20)}),
	)
	totals, err := source.Totals(t.Context(), Scope{Window: time.Hour}, "workload", "written")
	if err != nil {
		t.Fatal(err)
	}
	expectTable(t, func(b *bytes.Buffer) error { return PrintTotals(b, totals, cli.Table) },
		"NAMESPACE WORKLOAD MEASURED CPU MEMORY READ/S WRITTEN/S THROTTLED READ WRITTEN THROTTLED-MEAN",
		"default job/busy-before 0/0 - - - - - 20Ki 20Gi -",
		"default job/busy-now 0/0 - - 0 2.0Mi 50% 0 2.0Mi 5%")
}

func TestAnnotatedVolumesAndNodes(t *testing.T) {
	scope := Scope{Node: "a"}
	r := reportOf(t, scope)
	volume := v1alpha1.VolumeMetrics{ObjectMeta: inDefault("data-db")}
	volume.Growth = &v1alpha1.Growth{BytesPerSecond: new(float64(1 << 20)), TimeUntilFull: &metav1.Duration{Duration: 170 * time.Minute}}
	if err := metricsServer(t, "/volumemetrics?fieldSelector=spec.nodeName%3Da", volume).AnnotateVolumes(t.Context(), r, scope); err != nil {
		t.Fatal(err)
	}
	SortVolumes(r.Volumes, "full-in")
	expectTable(t, func(b *bytes.Buffer) error { return PrintVolumes(b, r.Volumes[:2], cli.Table, now) },
		"NAMESPACE POD VOLUME USED SIZE FULL GROWTH FULL-IN",
		"default db pvc/data-db 30Gi 100Gi [########--] 75% +3.5Gi/h 170m",
		"default web config 4.0Ki 100Gi [----------] 0% - -")

	node := v1alpha1.NodeUsage{ObjectMeta: metav1.ObjectMeta{Name: "a"}}
	node.Filesystem = &v1alpha1.Filesystem{Growth: &v1alpha1.Growth{BytesPerSecond: new(-1.0)}}
	if err := metricsServer(t, "/nodeusages?details=true&fieldSelector=metadata.name%3Da", node).AnnotateNodes(t.Context(), r, scope); err != nil {
		t.Fatal(err)
	}
	expectTable(t, func(b *bytes.Buffer) error { return PrintNodes(b, r.Nodes, cli.Table) },
		"NODE CPU CPU% MEMORY MEMORY% DISK SIZE FULL GROWTH FULL-IN",
		"a 1500m 37% 3.0Gi 75% 60Gi 100Gi [######----] 60% -3.5Ki/h -")

	node.Filesystem.Growth = &v1alpha1.Growth{} // no trend
	if err := metricsServer(t, "/nodeusages?details=true&fieldSelector=metadata.name%3Da", node).AnnotateNodes(t.Context(), r, scope); err != nil {
		t.Fatal(err)
	}
	expectTable(t, func(b *bytes.Buffer) error { return PrintNodes(b, r.Nodes, cli.Table) },
		"NODE CPU CPU% MEMORY MEMORY% DISK SIZE FULL GROWTH FULL-IN",
		"a 1500m 37% 3.0Gi 75% 60Gi 100Gi [######----] 60% - -")
}

func TestWithoutMetricsServer(t *testing.T) {
	r := reportOf(t, Scope{})
	if err := cluster(t).AnnotatePods(t.Context(), r, Scope{}); !apierrors.IsNotFound(err) || !cmp.Equal(r.Pods, reportOf(t, Scope{}).Pods) {
		t.Errorf("got %v and %+v, want NotFound and the report unchanged", err, r.Pods)
	}
}

func TestTotals(t *testing.T) {
	web := v1alpha1.WorkloadUsage{ObjectMeta: inDefault("deployment.web"), Totals: v1alpha1.Totals{
		Workload: v1alpha1.Workload{Kind: "Deployment", Name: "web"}, Pods: 3, MeasuredPods: 2,
		Usage: &v1alpha1.Usage{CPU: 400e6, Memory: 80 << 20}, Requests: v1alpha1.Resources{CPU: 200e6},
	}}
	expectTable(t, func(b *bytes.Buffer) error {
		totals, err := metricsServer(t, "/workloadusages?sortBy=cpu", web).Totals(t.Context(), Scope{}, "workload", "cpu")
		if err != nil {
			return err
		}
		return PrintTotals(b, totals, cli.Table)
	}, "NAMESPACE WORKLOAD MEASURED CPU MEMORY CPU/REQ CPU/LIM MEM/REQ MEM/LIM", "default deployment/web 2/3 400m 80Mi 200% - - -")

	idle := v1alpha1.NamespaceUsage{ObjectMeta: inDefault("default"), Totals: v1alpha1.Totals{Pods: 1}}
	expectTable(t, func(b *bytes.Buffer) error {
		totals, err := metricsServer(t, "/namespaces/default/namespaceusages", idle).Totals(t.Context(), Scope{Namespace: "default"}, "namespace", "name")
		if err != nil {
			return err
		}
		return PrintTotals(b, totals, cli.Table)
	}, "NAMESPACE MEASURED CPU MEMORY", "default 0/1 - -")
}

func TestSparkline(t *testing.T) {
	hour := make([]int64, 61)
	hour[5], hour[60] = 70, 30
	for want, peaks := range map[string][]int64{
		"":     {-1},
		"▁▁":   {0, 0},
		"·▁▅█": {-1, 0, 4, 7, -1},
		"▁█▁▁▁▁▁▁▁▁▁▁▁▁▁▄": hour,
	} {
		if got := sparkline(series(0, peaks...).Peaks); got != want {
			t.Errorf("%v: got %q, want %q", peaks, got, want)
		}
	}
}

func TestNoForecastAtTheSize(t *testing.T) {
	for _, rate := range []float64{0, 1 << 20} {
		if got := growthCells(&v1alpha1.Growth{BytesPerSecond: &rate, TimeUntilFull: &metav1.Duration{}})[1].text; got != "-" {
			t.Errorf("at %v bytes a second: got the forecast %q", rate, got)
		}
	}
}
