package scraping

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/nodeclient"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/scrape"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func startScraper(t *testing.T, ca *kubeletsim.Authority, period, timeout time.Duration) (*scrape.Scraper, *store.Store) {
	log := slog.New(slog.DiscardHandler)
	client, err := nodeclient.New(nodeclient.Config{
		REST: &rest.Config{TLSClientConfig: rest.TLSClientConfig{CAData: ca.PEM()}}, UseNodeStatusPort: true, MaxBodyBytes: 16 << 10, Log: log,
	})
	check(t, err)
	samples := store.New(store.Config{Resolution: period, MaxAge: 10 * time.Minute})
	scraper := scrape.New(scrape.Config{
		Store: samples, Client: client, Resolution: period, DiskResolution: 4 * period, AlwaysDemand: true, Timeout: timeout,
		Registerer: prometheus.NewRegistry(), Log: log,
	})
	testkit.Run(t, scraper.Run)
	return scraper, samples
}

// awaitUsage waits until a node has usage that was computed after since.
func awaitUsage(t *testing.T, samples *store.Store, node string, since time.Time) {
	t.Helper()
	testkit.Eventually(t, "new usage", func() error {
		s := samples.Snapshot(node)
		if pod := s.Pod("default", node); pod == nil || s.Received.Add(-pod.Containers[0].UsageAge).Before(since) {
			return fmt.Errorf("no new usage: %s", samples.WhyNoNode(node))
		}
		return nil
	})
}

// keepChecking calls verify from several clients, 100 times a second in total, until it fails or
// stop is called.
func keepChecking(t *testing.T, clients int, verify func() error) (stop func()) {
	return testkit.Run(t, func(ctx context.Context) error {
		var group sync.WaitGroup
		for range clients {
			group.Go(func() {
				for retry.Sleep(ctx, time.Duration(clients)*10*time.Millisecond) {
					if err := verify(); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		group.Wait()
		return nil
	})
}

// TestFaults injects every fault at once, each on its own node, while 100 readers check that no pod
// is ever missing or has incorrect usage.
func TestFaults(t *testing.T) {
	type kubelet = *kubeletsim.Kubelet
	respond := func(fault http.HandlerFunc) func(kubelet) { return func(k kubelet) { k.SetFault(fault) } }
	ca := kubeletsim.NewAuthority()
	type fault struct {
		begin  func(kubelet)
		reason v1alpha1.Reason
		serves bool // new usage still arrives
	}
	faults := map[string]fault{
		"hung":      {respond(kubeletsim.Hang), v1alpha1.Timeout, false},
		"trickle":   {respond(kubeletsim.Trickle), v1alpha1.Timeout, false},
		"endless":   {respond(kubeletsim.Endless), v1alpha1.BodyTooLarge, false},
		"huge":      {respond(kubeletsim.Huge), v1alpha1.BodyTooLarge, false},
		"bomb":      {respond(kubeletsim.Bomb), v1alpha1.BodyTooLarge, false},
		"nonsense":  {respond(kubeletsim.Answer(200, "\x00\xff\n{{")), v1alpha1.BrokenBody, false},
		"no-labels": {respond(kubeletsim.Answer(200, "container_cpu_usage_seconds_total 1\n")), v1alpha1.BrokenBody, false},
		"redirect":  {respond(http.RedirectHandler("/", http.StatusFound).ServeHTTP), v1alpha1.Redirected, false},
		"backwards": {func(k kubelet) { k.ShiftCounters(-30 * time.Minute) }, "", true},
		"leap":      {func(k kubelet) { k.ShiftCounters(1000 * time.Hour) }, "", true},
		"future":    {func(k kubelet) { k.ShiftClock(24 * time.Hour) }, v1alpha1.ClockSkew, true},
		"past":      {func(k kubelet) { k.ShiftClock(-10 * time.Minute) }, v1alpha1.ClockSkew, true},
		"certificate": {func(k kubelet) {
			k.SetCertificate(ca.Issue("127.0.0.1"))
			k.SetFault(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Connection", "close")
				k.ServeHTTP(w, r)
			})
		}, "", true},
	}
	for i := range 3 {
		faults[fmt.Sprint("dead-", i)] = fault{kubelet.Close, v1alpha1.ConnectionRefused, false}
	}
	for len(faults) < 30 {
		faults[fmt.Sprint("healthy-", len(faults))] = fault{func(kubelet) {}, "", true}
	}

	scraper, samples := startScraper(t, ca, time.Second, 3*time.Second)
	kubelets := map[string]kubelet{}
	for name := range faults {
		kubelets[name] = startKubelet(t, ca, name)
		scraper.Set(kubelets[name].Target())
	}
	for name := range faults {
		awaitUsage(t, samples, name, time.Time{})
	}
	keepChecking(t, 100, func() error {
		for name := range faults {
			pod := samples.Snapshot(name).Pod("default", name)
			if pod == nil || !isSimulatedUsage(float64(pod.Containers[0].CPU)/1e9) || pod.Containers[0].UnixMilli > time.Now().UnixMilli() {
				return fmt.Errorf("%s: %+v", name, pod)
			}
		}
		return nil
	})

	for name, f := range faults {
		f.begin(kubelets[name])
	}
	for name, f := range faults {
		testkit.Eventually(t, "the expected reason", func() error {
			r, _ := samples.Record(name)
			if problem := cmp.Or(r.Status.Failure, r.Status.Warning, &v1alpha1.Failure{}); problem.Reason != f.reason {
				return fmt.Errorf("%s: %+v, want %q", name, r.Status, f.reason)
			}
			return nil
		})
	}
	since := time.Now()
	for name, f := range faults {
		if f.serves {
			awaitUsage(t, samples, name, since)
		}
	}
	for _, k := range kubelets {
		k.SetFault(nil)
	}
	for name, f := range faults {
		if f.reason != v1alpha1.ConnectionRefused {
			awaitUsage(t, samples, name, since)
		}
	}
}

func TestChurnLeavesNoMemory(t *testing.T) {
	const nodes, rounds = 50, 5
	ca := kubeletsim.NewAuthority()
	k := startKubelet(t, ca, "127.0.0.1")
	scraper, samples := startScraper(t, ca, 300*time.Millisecond, time.Minute)
	churn := func(round int) {
		target := k.Target()
		for i := range nodes {
			target.Name = fmt.Sprint(round, "-", i)
			scraper.Set(target)
		}
		testkit.Eventually(t, "all connections are closed", func() error {
			for _, r := range samples.Records() {
				if r.Disk != nil {
					scraper.Remove(r.Status.Name)
				}
			}
			if _, open := k.Connections(); open > 0 || len(samples.Records()) > 0 {
				return fmt.Errorf("%d connections are open; %+v", open, samples.Records())
			}
			return nil
		})
	}
	heap := func() int {
		runtime.GC()
		runtime.GC() // empties the pools
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	churn(rounds)
	before := heap()
	for round := range rounds {
		churn(round)
	}
	testkit.Eventually(t, "the memory is freed", func() error {
		if left := (heap() - before) / (nodes * rounds); left > 2000 {
			return fmt.Errorf("%d bytes are left for each node that is gone", left)
		}
		return nil
	})
}
