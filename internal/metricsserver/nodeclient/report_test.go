package nodeclient

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
)

func parse(b *reportBuilder, read func(io.Reader, *reportBuilder) error, body io.Reader) error {
	if b.roster == nil {
		b.roster = new(roster)
	}
	b.begin(b.roster, time.UnixMilli(7000))
	if err := read(body, b); err != nil {
		*b = reportBuilder{}
		return err
	}
	return b.finish()
}

// simulated returns the response of a node with the given number of two-container pods.
func simulated(t testing.TB, path string, pods int) string {
	var cfg kubeletsim.Config
	for i := range pods {
		cfg.Pods = append(cfg.Pods, kubeletsim.Pod{Namespace: "shop", Name: fmt.Sprint("web-5d4f8c7b9d-", i), Containers: []string{"app", "proxy"}, Claim: "c"})
	}
	k, err := kubeletsim.Start(t.Context(), cfg)
	check(t, err)
	defer k.Close()
	response := httptest.NewRecorder()
	k.ServeHTTP(response, httptest.NewRequest("GET", path, nil))
	return response.Body.String()
}

// brief is fmt.Sprint without empty details.
func brief(values ...any) string {
	return strings.ReplaceAll(fmt.Sprint(values...), fmt.Sprint(" ", store.Detail{}), "")
}

const oddText = `container_cpu_usage_seconds_total 1
container_cpu_usage_seconds_total{} 1
container_cpu_usage_seconds_total{container="a
container_cpu_usage_seconds_total{container="c",namespace="n",pod="p"} 2 5000
container_cpu_usage_seconds_total{container="c",namespace="n",pod="p"} 900 4000
container_memory_working_set_bytes{pod="p",container="c",namespace="n"} 3
container_swap_usage_bytes{container="c",namespace="n",pod="p"} NaN
node_swap_usage_bytes -1
node_memory_working_set_bytes +Inf
node_cpu_usage_seconds_total 4`

func TestInvalidLinesAreSkipped(t *testing.T) {
	var b reportBuilder
	check(t, parse(&b, readText, strings.NewReader(oddText)))
	if got, want := brief(b.Node, b.Containers), "{{7000 4000000000} 0 -1 -1} [{{n p c} {{5000 2000000000} 0 3 -1}}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if !strings.Contains(fmt.Sprint(b.Warning), "invalid lines: 6") {
		t.Errorf("warning: %v", b.Warning)
	}
}

func TestLongLineIsSkipped(t *testing.T) {
	var b reportBuilder
	// Its end looks like a line of its own.
	long := strings.Repeat("x", 2*maxLineBytes) + "node_swap_usage_bytes 9\n"
	check(t, parse(&b, readText, strings.NewReader("node_cpu_usage_seconds_total 4\n"+long+"node_memory_working_set_bytes 3\n"+long)))
	if got, want := brief(b.Node), "{{7000 4000000000} 0 3 -1}"; got != want || !strings.Contains(fmt.Sprint(b.Warning), "invalid lines: 2") {
		t.Errorf("got %s, want %s; warning: %v", got, want, b.Warning)
	}
}

// The latest values and the earliest start are used, which cannot overstate the rate.
func TestContainerListedTwice(t *testing.T) {
	instance := func(cpu, memory, start, at int) string {
		return fmt.Sprintf(`container_cpu_usage_seconds_total%[1]s %[2]d %[5]d
			container_memory_working_set_bytes%[1]s %[3]d %[5]d
			container_start_time_seconds%[1]s %[4]d
			container_swap_usage_bytes%[1]s %[3]d %[5]d
			`, `{container="c",namespace="n",pod="p"}`, cpu, memory, start, at)
	}
	ended, running := instance(900, 0, 1, 90_000), instance(2, 5, 95, 99_000)
	for _, text := range []string{ended + running, running + ended} {
		var b reportBuilder
		check(t, parse(&b, readText, strings.NewReader(text)))
		if got, want := brief(b.Containers), "[{{n p c} {{99000 2000000000} 1000 5 5}}]"; got != want {
			t.Errorf("got %s, want %s, of:\n%s", got, want, text)
		}
	}
}

func TestUpstreamKubeletResponse(t *testing.T) {
	file, err := os.Open("../../../test/fakes/kubeletsim/testdata/kubelet-v1.37.2.txt")
	check(t, err)
	defer file.Close()
	var b reportBuilder
	check(t, parse(&b, readText, file))
	const want = "3 <nil> {{default db main} {{1798160904672 28356759} 1798160903903 1335296 0}}"
	if got := brief(len(b.Containers), b.Warning, b.Containers[0]); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// A Windows kubelet reports no swap. If the runtime has no statistics of a container, it reports zeros with
// the time of the request.
func TestWindowsKubeletResponse(t *testing.T) {
	const text = `# HELP container_cpu_usage_seconds_total [STABLE] Cumulative cpu time consumed by the container in core-seconds
# TYPE container_cpu_usage_seconds_total counter
container_cpu_usage_seconds_total{container="iis",namespace="shop",pod="web"} 12.046875 1798160904672
container_cpu_usage_seconds_total{container="init",namespace="shop",pod="web"} 0 1798160909001
container_memory_working_set_bytes{container="iis",namespace="shop",pod="web"} 1.03444480e+08 1798160904672
container_memory_working_set_bytes{container="init",namespace="shop",pod="web"} 0 1798160909001
container_start_time_seconds{container="iis",namespace="shop",pod="web"} 1.7981608005e+09
container_start_time_seconds{container="init",namespace="shop",pod="web"} 1.7981607905e+09
node_cpu_usage_seconds_total 86400.25 1798160901000
node_memory_working_set_bytes 1.610612736e+09 1798160901000
pod_cpu_usage_seconds_total{namespace="shop",pod="web"} 12.046875 -62135596800000
pod_memory_working_set_bytes{namespace="shop",pod="web"} 1.0344448e+08 -62135596800000
resource_scrape_error 0
`
	var b reportBuilder
	check(t, parse(&b, readText, strings.NewReader(text)))
	const want = "{{1798160901000 86400250000000} 0 1610612736 -1} <nil> " +
		"[{{shop web iis} {{1798160904672 12046875000} 1798160800500 103444480 -1}} {{shop web init} {{1798160909001 0} 1798160790500 0 -1}}]"
	if got := brief(b.Node, b.Warning, b.Containers); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestMissingWorkingSetIsNotZero(t *testing.T) {
	const labels = `{container="c",namespace="n",pod="p"}`
	const cpuLine = "container_cpu_usage_seconds_total" + labels + " 1\n"
	summary := func(workingSet *uint64) *stats.Summary {
		return &stats.Summary{Pods: []stats.PodStats{{
			PodRef: stats.PodReference{Namespace: "n", Name: "p"},
			Containers: []stats.ContainerStats{{
				Name: "c", CPU: &stats.CPUStats{UsageCoreNanoSeconds: new(uint64(1))}, Memory: &stats.MemoryStats{WorkingSetBytes: workingSet},
			}},
		}}}
	}
	asJSON := func(workingSet *uint64) string {
		text, err := json.Marshal(summary(workingSet))
		check(t, err)
		return string(text)
	}
	asCompact := func(workingSet *uint64) string {
		return string(resourcemetrics.AppendCompact(nil, summary(workingSet), nil, false))
	}
	for name, test := range map[string]struct {
		read          func(io.Reader, *reportBuilder) error
		zero, missing string
	}{
		"text":    {readText, cpuLine + "container_memory_working_set_bytes" + labels + " 0\n", cpuLine},
		"Summary": {readSummaryUsage, asJSON(new(uint64)), asJSON(nil)},
		"compact": {readCompact, asCompact(new(uint64)), asCompact(nil)},
	} {
		for body, want := range map[string]int64{test.zero: 0, test.missing: store.Unknown} {
			var b reportBuilder
			check(t, parse(&b, test.read, strings.NewReader(body)))
			if len(b.Containers) != 1 || b.Containers[0].Memory != want {
				t.Errorf("%s: got %+v, want one container with the memory %d", name, b.Containers, want)
			}
		}
	}
}

func TestPodListedTwice(t *testing.T) {
	pod := func(year int) string {
		return fmt.Sprintf(`{"podRef":{"namespace":"n","name":"p"},"startTime":"%[1]d-01-01T00:00:00Z","ephemeral-storage":{"usedBytes":%[1]d},
			"containers":[{"name":"c","startTime":"%[1]d-01-01T00:00:00Z","memory":{"workingSetBytes":%[1]d}}]}`, year)
	}
	body := `{"pods":[` + pod(2001) + "," + pod(2003) + "," + pod(2002) + `]}`
	var b reportBuilder
	check(t, parse(&b, readSummaryUsage, strings.NewReader(body)))
	disk, _, err := readSummaryDetails(strings.NewReader(body), time.Now())
	check(t, err)
	switch {
	case len(b.Containers) != 1:
		t.Errorf("got the containers %+v, want one", b.Containers)
	case b.Containers[0].Memory != 2003:
		t.Errorf("got the memory %d, want 2003 of the instance that started last", b.Containers[0].Memory)
	case len(disk.Pods) != 1:
		t.Errorf("got the pods %+v, want one", disk.Pods)
	case disk.Pods[0].EphemeralBytes != 2003:
		t.Errorf("got %d ephemeral bytes, want 2003 of the instance that started last", disk.Pods[0].EphemeralBytes)
	}
}

func TestSummaryOfEmptyElements(t *testing.T) {
	pod := func(containers int) string { return `{"containers":[` + strings.Repeat("{},", containers) + `{}]},` }
	for name, pods := range map[string]string{
		"in one pod":    pod(maxItems),
		"in many pods":  strings.Repeat(pod(maxElements/10), 10),
		"that are pods": strings.Repeat("{},", maxElements),
	} {
		body := `{"pods":[` + pods + `{}]}`
		_, _, disk := readSummaryDetails(strings.NewReader(body), time.Now())
		usage := parse(new(reportBuilder), readSummaryUsage, strings.NewReader(body))
		if reasonOf(disk) != v1alpha1.BodyTooLarge || reasonOf(usage) != v1alpha1.BodyTooLarge {
			t.Errorf("%s: got %v and %v", name, disk, usage)
		}
	}
}

func TestSummaryOfAHugePod(t *testing.T) {
	_, _, err := readSummaryDetails(strings.NewReader(`{"pods":[{"x":"`+strings.Repeat("x", 2*maxObjectBytes)+`"}]}`), time.Now())
	switch f := explain("", err); {
	case f.Reason != v1alpha1.BodyTooLarge:
		t.Errorf("reason: got %v, want %v", f.Reason, v1alpha1.BodyTooLarge)
	case !strings.Contains(f.Message, "512 KiB"):
		t.Errorf("the message %q does not give the limit", f.Message)
	case strings.Contains(string(f.Remedy), "--"):
		t.Errorf("the remedy %q names a flag, but none raises the limit", f.Remedy)
	}
}

func TestBuilderReleasesLargeBuffers(t *testing.T) {
	var b reportBuilder
	check(t, parse(&b, readText, strings.NewReader(simulated(t, resourcePath, 600))))
	if b.end(); cap(b.Containers)+cap(b.scratch.containers) > 0 || b.added != nil {
		t.Errorf("retains capacity for %d containers, and %d names", cap(b.Containers), len(b.added))
	}
}

func checkSound(t *testing.T, r *store.Report) {
	for i, c := range r.Containers {
		if c.CPU < 0 {
			t.Errorf("the CPU time is negative: %+v", c)
		}
		if c.Memory < store.Unknown {
			t.Errorf("the memory is negative: %+v", c)
		}
		if c.Swap < store.Unknown {
			t.Errorf("the swap is negative: %+v", c)
		}
		if c.Name == "" {
			t.Errorf("the container has no name: %+v", c)
		}
		if i == 0 {
			continue
		}
		p := r.Containers[i-1]
		switch order := store.ComparePods(p.Namespace, p.Pod, c.Namespace, c.Pod); {
		case order > 0:
			t.Errorf("the pods are out of order: %+v comes before %+v", p, c)
		case order == 0 && p.Name >= c.Name:
			t.Errorf("a pod's containers are out of order: %+v comes before %+v", p, c)
		}
	}
}

// FuzzText checks that a report depends neither on the previous response nor on read boundaries.
func FuzzText(f *testing.F) {
	f.Add(simulated(f, resourcePath, 2), simulated(f, resourcePath, 1))
	f.Add(oddText, simulated(f, resourcePath, 2))
	f.Add(oddText, oddText)
	f.Fuzz(func(t *testing.T, before, text string) {
		var fresh, used reportBuilder
		_ = parse(&used, readText, strings.NewReader(before))
		got, want := parse(&used, readText, iotest.OneByteReader(strings.NewReader(text))), parse(&fresh, readText, strings.NewReader(text))
		if diff := cmp.Diff(used.Report, fresh.Report, cmpopts.EquateEmpty()); diff != "" || (got == nil) != (want == nil) {
			t.Errorf("%v, want %v; (-got +want):\n%s", got, want, diff)
		}
		checkSound(t, &fresh.Report)
	})
}

// TestContainerChurn checks that a roster's prediction never attributes a sample to another
// container, on this node or the builder's previous one.
func TestContainerChurn(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var (
		b     reportBuilder
		nodes [2]roster
	)
	for range 2000 {
		pods := random.Perm(6)[:random.IntN(7)]
		text := []byte("node_memory_working_set_bytes 1\n")
		for _, metric := range []string{"memory_working_set", "swap_usage"} {
			for _, pod := range pods {
				text = fmt.Appendf(text, "container_%s_bytes{container=\"c\",namespace=\"n\",pod=\"%d\"} %d\n", metric, pod, pod)
			}
		}
		b.roster = &nodes[random.IntN(2)]
		check(t, parse(&b, readText, bytes.NewReader(text)))
		slices.Sort(pods)
		if !slices.EqualFunc(b.Containers, pods, func(c store.ContainerSample, pod int) bool {
			return c.Pod == fmt.Sprint(pod) && c.Memory == int64(pod) && c.Swap == int64(pod)
		}) {
			t.Fatalf("got %v from:\n%s", b.Containers, text)
		}
	}
}

func TestNamesThatRepeatAcrossNamespaces(t *testing.T) {
	want := []store.ContainerRef{
		{Namespace: "a", Pod: "a", Name: "a"},
		{Namespace: "a", Pod: "p", Name: "c"},
		{Namespace: "b", Pod: "p", Name: "a"},
		{Namespace: "b", Pod: "p", Name: "c"},
		{Namespace: "b", Pod: "q", Name: "b"},
	}
	var text []byte
	for _, c := range slices.Backward(want) {
		text = fmt.Appendf(text, "container_memory_working_set_bytes{container=%q,namespace=%q,pod=%q} 1\n", c.Name, c.Namespace, c.Pod)
	}

	var b reportBuilder
	check(t, parse(&b, readText, bytes.NewReader(text)))
	var got []store.ContainerRef
	for _, c := range b.Containers {
		got = append(got, c.ContainerRef)
	}

	// The store retains the names, so the builder's next node must not overwrite them.
	b.roster = new(roster)
	check(t, parse(&b, readText, strings.NewReader(simulated(t, resourcePath, 1))))
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
}

func TestKnownContainersAllocateNothing(t *testing.T) {
	text := simulated(t, resourcePath, 30)
	var (
		b    reportBuilder
		body strings.Reader
	)
	if allocs := testing.AllocsPerRun(10, func() {
		body.Reset(text)
		check(t, parse(&b, readText, &body))
	}); allocs > 0 {
		t.Errorf("%v allocations", allocs)
	}
}

func FuzzSummary(f *testing.F) {
	f.Add(simulated(f, summaryPath, 1))
	f.Add(`{"pods":null,"node":{"cpu":null},"x":[]}`)
	f.Fuzz(func(t *testing.T, text string) {
		var b reportBuilder
		if parse(&b, readSummaryUsage, strings.NewReader(text)) == nil {
			checkSound(t, &b.Report)
		}
		if disk, _, err := readSummaryDetails(strings.NewReader(text), time.Now()); err == nil {
			for i, p := range disk.Pods {
				if disk.Pod(p.Namespace, p.Name) != &disk.Pods[i] || p.EphemeralBytes < store.Unknown {
					t.Errorf("%+v", p)
				}
			}
		}
	})
}

func BenchmarkText(b *testing.B) {
	text := simulated(b, resourcePath, 30)
	var builder reportBuilder
	b.ReportAllocs()
	for b.Loop() {
		check(b, parse(&builder, readText, strings.NewReader(text)))
	}
}

// BenchmarkTextWithChurn parses responses that each add or remove a pod.
func BenchmarkTextWithChurn(b *testing.B) {
	texts := [...]string{simulated(b, resourcePath, 30), simulated(b, resourcePath, 31)}
	var builder reportBuilder
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		check(b, parse(&builder, readText, strings.NewReader(texts[i%len(texts)])))
	}
}

func BenchmarkSummaryDetails(b *testing.B) {
	text := simulated(b, summaryPath, 30)
	b.ReportAllocs()
	for b.Loop() {
		_, _, err := readSummaryDetails(strings.NewReader(text), time.Now())
		check(b, err)
	}
}
