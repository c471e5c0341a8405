package store

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const period = 15 * time.Second

func target(name string) *Target {
	return &Target{Name: name, Capacity: Capacity{CPU: 96e9, Memory: 1 << 30}}
}

func newStore(nodes ...string) *Store {
	s := New(Config{Resolution: period, DiskResolution: time.Minute})
	for _, name := range nodes {
		s.Add(target(name))
	}
	return s
}

func put(s *Store, node string, r *Report) {
	status := v1alpha1.ScrapeStatus{Name: node, LastScrape: time.Now(), LastSuccess: time.Now()}
	s.Put(Record{Status: status, Snapshot: s.Next(target(node), r)})
}

// sample takes seconds; times count from the start of a synctest bubble.
func sample(at, cpu, start float64) Sample {
	epoch := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli()
	return Sample{Counter: Counter{epoch + int64(at*1e3), int64(cpu * 1e9)}, Start: epoch + int64(start*1e3), Memory: 1 << 20, Swap: 4096}
}

func container(name string, s Sample) ContainerSample {
	return ContainerSample{ContainerRef{"shop", "web", name}, s}
}

func report(containers ...ContainerSample) *Report { return &Report{Containers: containers} }

func served(s *Store, node string) string {
	var parts []string
	if p := s.Snapshot(node).Pod("shop", "web"); p != nil {
		for _, c := range p.Containers {
			parts = append(parts, strings.TrimSpace(fmt.Sprintf("%s %dm/%s", c.Name, c.CPU/1e6, c.Window)))
			if c.Early {
				parts[len(parts)-1] += " early"
			}
		}
	}
	return strings.Join(parts, ", ")
}

func TestRates(t *testing.T) {
	const old = -9000
	// One scrape per period: the sample's time, counter and start, and the usage then served.
	type scrape struct {
		at, cpu, start float64
		want           string
	}
	warm := func(more ...scrape) []scrape {
		return append([]scrape{{0, 1000, old, ""}, {15, 1015, old, "1000m/15s"}}, more...)
	}
	const held = "1000m/15s"
	for name, scrapes := range map[string][]scrape{
		"the window is the kubelet's":    warm(scrape{25, 1020, old, "500m/10s"}, scrape{45, 1025, old, "250m/20s"}),
		"idle":                           warm(scrape{30, 1015, old, "0m/15s"}),
		"fresh container":                {{0, 5, -10, "500m/10s"}},
		"still starting":                 {{0, 4, -4, "1000m/4s early"}, {15, 7, -4, "200m/15s"}},
		"two samples in the startup":     {{0, 3, -3, "1000m/3s early"}, {5, 4, -3, "500m/8s early"}, {20, 7, -3, "200m/15s"}},
		"two samples in a period":        {{0, 1, -1, ""}, {11, 6, -1, "500m/12s"}, {26, 9, -1, "200m/15s"}},
		"fresh and older than a period":  {{0, 10, -40, "250m/40s"}},
		"too fresh":                      {{0, 0.5, -1, ""}, {15, 8, -1, "500m/15s"}, {30, 11, -1, "200m/15s"}},
		"restart":                        warm(scrape{30, 2, 20, "200m/10s"}, scrape{45, 5, 20, "200m/15s"}),
		"restart a moment ago":           warm(scrape{30, 1, 29.9, held + " early"}, scrape{45, 4, 29.9, "200m/15s"}),
		"crash loop":                     warm(scrape{30, 1, 25, "200m/5s early"}, scrape{45, 2, 40, "400m/5s early"}),
		"restart with a higher counter":  {{0, 1, old, ""}, {15, 5, 5, "500m/10s"}},
		"restart once a period":          {{0, 10, -10, "1000m/10s"}, {15, 10.5, 4.5, "1000m/10.5s"}, {30, 11, 19, "1000m/11s"}},
		"new start with the old counter": warm(scrape{20, 1020, 25, held}, scrape{45, 4, 25, "200m/20s early"}, scrape{60, 7, 25, "200m/15s"}),
		"start time drifts":              warm(scrape{30, 1018, -50, "200m/15s"}),
		"start time jumps":               warm(scrape{30, 1018, 16, held}, scrape{45, 1021, 16, "200m/15s"}),
		"start time follows the clock":   warm(scrape{30, 1018, 27, "200m/15s"}, scrape{45, 1021, 27, "200m/15s"}),
		"earlier instance comes back":    warm(scrape{30, 2, 20, "200m/10s"}, scrape{45, 1020, old, "200m/10s"}, scrape{60, 12, 20, "300m/40s early"}, scrape{75, 15, 20, "200m/15s"}),
		"same sample again":              warm(scrape{15, 1015, old, held}, scrape{45, 1030, old, "500m/30s"}),
		"older sample":                   warm(scrape{10, 1010, old, held}, scrape{45, 1030, old, "500m/30s"}),
		"counter reset":                  warm(scrape{30, 1, old, held}, scrape{45, 4, old, "200m/15s"}),
		"counter dips and returns":       warm(scrape{30, 1, old, held}, scrape{45, 1030, old, "500m/30s"}),
		"counter dips for longer":        warm(scrape{30, 1, old, held}, scrape{45, 4, old, "200m/15s"}, scrape{60, 1033, old, "400m/45s"}),
		"counter catches up":             warm(scrape{30, 995, old, held}, scrape{45, 1010, old, held}, scrape{60, 1025, old, held}),
		"counter is zero once":           warm(scrape{30, 0, old, held}, scrape{45, 1030, old, "500m/30s"}),
		"counter leaps":                  warm(scrape{30, 9000, old, held}, scrape{45, 9003, old, "200m/15s"}),
		"slightly above capacity":        warm(scrape{30, 2515, old, "100000m/15s"}),
		"stays above a stale capacity":   warm(scrape{30, 4015, old, held}, scrape{45, 7015, old, "200000m/15s"}, scrape{60, 10015, old, "200000m/15s"}),
		"clock set back":                 warm(scrape{0, 1018, old, held}, scrape{15, 1021, old, "200m/15s"}),
		"clock set forward":              warm(scrape{3630, 1018, old, held}, scrape{3645, 1021, old, "200m/15s"}),
		"clock set after a repeat":       warm(scrape{15, 1015, old, held}, scrape{3635, 1035, old, held}),
		"clock stands still":             {{0, 1000, old, ""}, {0, 1003, old, ""}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newStore("a")
				for i, scrape := range scrapes {
					put(s, "a", report(container("", sample(scrape.at, scrape.cpu, scrape.start))))
					if got := served(s, "a"); got != scrape.want {
						t.Errorf("scrape %d: got %q, want %q", i, got, scrape.want)
					}
					time.Sleep(period)
				}
			})
		})
	}
}

func TestSameSampleExpiresAfterTheLongestSamplingPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := newStore("a"), time.Now()
		for {
			put(s, "a", report(container("app", sample(0, 2, -10))))
			if served(s, "a") == "" || time.Since(began) > time.Hour {
				break
			}
			time.Sleep(period)
		}
		if got, why := time.Since(began), s.WhyNoPod("a", "shop", "web"); got != 6*time.Minute || !strings.Contains(why, "same sample") {
			t.Errorf("served for %s: %s", got, why)
		}
	})
}

// A 12 s step looks like a cached sample and would yield five times the usage. A kubelet responds
// from its cache, so the step appears in its samples up to 20 s later than in its clock.
func TestSmallClockStep(t *testing.T) {
	const setAt = 29 // just before the third scrape
	for _, test := range []struct{ step, cached int }{{-12, 0}, {-12, 5}, {-12, 19}, {15, 0}, {15, 5}, {15, 19}} {
		clock := func(at int) int {
			if at >= setAt {
				return at + test.step
			}
			return at
		}
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newStore("a")
				for at := 0; at < 120; at += 15 {
					r := report(container("", sample(float64(clock(at-test.cached)), float64(1000+at-test.cached), -9000)))
					r.Clock = time.Now().Add(time.Duration(clock(at)-at) * time.Second)
					put(s, "a", r)
					if got := served(s, "a"); at > 0 && got != "1000m/15s" {
						t.Errorf("at %d s: %q", at, got)
					}
					time.Sleep(period)
				}
			})
		})
	}
}

// The server's clock is less exact, because it includes response latency.
func TestWindowAfterAClockStepIsTheKubelets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore("a")
		for i, shift := range []int{0, 0, 3600, 3600, 3600} {
			r := report(container("", sample(float64(15*i+shift), float64(1000+15*i), -9000)))
			r.Clock = time.Now().Add(time.Duration(shift) * time.Second)
			put(s, "a", r)
			if got := served(s, "a"); i > 0 && got != "1000m/15s" {
				t.Errorf("scrape %d: %q", i, got)
			}
			time.Sleep(period + time.Second/2)
		}
	})
}

// The container was busy for a day, and is nearly idle now.
func TestContainerMissingFromOneResponse(t *testing.T) {
	const day = 86400
	synctest.Test(t, func(t *testing.T) {
		s := newStore("a")
		for i, want := range []string{"", "100m/15s", "", "", "100m/15s"} {
			r := report(container("", sample(float64(15*i), 4*day+1.5*float64(i), -day)))
			if i == 2 {
				r = report()
			}
			put(s, "a", r)
			if got := served(s, "a"); got != want {
				t.Errorf("scrape %d: got %q, want %q", i, got, want)
			}
			time.Sleep(period)
		}
	})
}

// By the server's clock, the window after a response that took 40 s is 20 s long but holds a minute
// of usage.
func TestLateResponseIsNoClockStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Resolution: time.Minute})
		s.Add(target("a"))
		for i, delay := range []time.Duration{0, 0, 9 * time.Second, 0, 40 * time.Second, 0} {
			r := report(container("", sample(float64(60*i), float64(1000+60*i), -9000)))
			r.Requested, r.Clock = time.Now(), time.Now()
			time.Sleep(delay)
			put(s, "a", r)
			if got := served(s, "a"); i > 0 && got != "1000m/1m0s" {
				t.Errorf("scrape %d: %q", i, got)
			}
			time.Sleep(time.Minute - delay)
		}
	})
}

func TestPodKeepsItsOtherContainers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore("a")
		put(s, "a", report(container("app", sample(0, 100, -9000)), container("init", sample(0, 1, -10))))
		time.Sleep(period)
		finished := sample(15, 2, -10)
		finished.Memory = 0
		put(s, "a", report(container("app", sample(14, 114, -9000)), container("init", finished),
			container("late", sample(15, 60, -585)), container("sidecar", sample(15, 0, 14))))
		if got, want := served(s, "a"), "app 1000m/14s, late 100m/10m0s early"; got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
		pod := s.Snapshot("a").Pod("shop", "web")
		want := Usage{CPU: 1e9, Memory: 1 << 20, Swap: 4096, UnixMilli: time.Now().UnixMilli() - 1000, Window: 14 * time.Second}
		if diff := cmp.Diff(pod.Containers[0].Usage, want); diff != "" {
			t.Errorf("usage (-got +want):\n%s", diff)
		}
		if got := pod.Oldest().Name; got != "app" {
			t.Errorf("the pod has the time of container %s, not of the one that was sampled first", got)
		}
	})
}

func TestWorkingSetOfZero(t *testing.T) {
	for name, test := range map[string]struct {
		container string
		memory    int64
		want      string
	}{
		"running":      {"app", 0, "app 1000m/15s"},
		"not reported": {"app", Unknown, ""},
		"finished":     {"init", 0, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := New(Config{Resolution: period, IsRunning: func(c ContainerRef) bool { return c.Name == "app" }})
			s.Add(target("a"))
			for _, at := range []float64{0, 15} {
				empty := sample(at, 100+at, -9000)
				empty.Memory = test.memory
				put(s, "a", &Report{Node: empty, Containers: []ContainerSample{container(test.container, empty)}})
				time.Sleep(period)
			}
			if got := served(s, "a"); got != test.want {
				t.Errorf("%s: got %q, want %q", name, got, test.want)
			}
			if u, ok := s.Snapshot("a").NodeUsage(); ok {
				t.Errorf("%s: a node without a working set is served: %+v", name, u)
			}
		})
	}
}

func TestPodOnTwoNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore("old", "new")
		for i := range 4 {
			at := float64(15 * i)
			put(s, "new", report(container("app", sample(at, 15+at, -15))))
			put(s, "old", report(container("app", sample(at, 5000, -9000))))
			if got := served(s, "new"); got != "app 1000m/15s" {
				t.Errorf("scrape %d: %q", i, got)
			}
			time.Sleep(period)
		}
	})
}

func TestBoundedAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore("a")
		put(s, "a", &Report{Node: sample(0, 1, -10)})
		s.Put(Record{Status: v1alpha1.ScrapeStatus{Name: "a"}, Disk: &Disk{Received: time.Now()}})
		time.Sleep(3 * period)
		if err := s.Ready(); err != nil || s.Snapshot("a") == nil {
			t.Errorf("gone after three periods: %v", err)
		}
		time.Sleep(time.Second)
		switch {
		case s.Ready() == nil:
			t.Error("the store is ready without any usage")
		case s.Snapshot("a") != nil:
			t.Errorf("usage: got %+v, want none", s.Snapshot("a"))
		case s.Disk("a") == nil:
			t.Error("the storage stats were dropped with the usage")
		}
		time.Sleep(3 * time.Minute)
		if s.Disk("a") != nil {
			t.Error("storage is served after three of its periods")
		}
	})
}

func TestWhyNoPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore()
		says := func(want string) {
			t.Helper()
			if got := s.WhyNoPod("a", "shop", "web"); !strings.Contains(got, want) || strings.Contains(got, "192.0.2.1") {
				t.Errorf("got %q, want %q in it, and no address", got, want)
			}
		}
		put(s, "a", report())
		says("not among the nodes")
		s.Add(target("a"))
		says("not been scraped yet")
		put(s, "a", report(container("app", sample(0, 1, -9000))))
		says("container app: it was sampled once")
		time.Sleep(period)
		put(s, "a", report(container("app", sample(15, 1e6, -9000))))
		says("more than the node's capacity")
		put(s, "a", report())
		says("did not report the pod")
		time.Sleep(time.Minute)
		says("older than 45s")
		s.Put(Record{Status: v1alpha1.ScrapeStatus{Name: "a", Failure: &v1alpha1.Failure{Reason: v1alpha1.UnknownCA, Message: "192.0.2.1"}}})
		says("UnknownCA")
	})
}

// FuzzNoAbsurdUsage mixes valid samples with arbitrary numbers.
func FuzzNoAbsurdUsage(f *testing.F) {
	for seed := range uint64(20) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		l := limits{capacity: target("").Capacity, resolution: period, minWindow: 2 * time.Second, maxAge: 3 * period}
		var s *Snapshot
		for i := range 500 {
			r := Report{Node: sample(float64(15*i), float64(100+i), -100)}
			now := time.UnixMilli(r.Node.Time)
			for _, field := range []*int64{&r.Node.Time, &r.Node.CPU, &r.Node.Start, &r.Node.Memory} {
				if random.IntN(6) == 0 {
					*field += int64(random.Uint64()) >> random.IntN(64)
				}
			}
			s = next(s, &r, now, l)
			u, ok := s.NodeUsage()
			age := now.Sub(time.UnixMilli(u.UnixMilli))
			switch {
			case !ok:
			case u.CPU < 0 || u.CPU > largestCPU:
				t.Fatalf("scrape %d of %+v gives an impossible CPU usage: %+v", i, r.Node, u)
			case u.Memory <= 0 || u.Memory > largestMemory:
				t.Fatalf("scrape %d of %+v gives an impossible memory usage: %+v", i, r.Node, u)
			case u.Window < l.minWindow:
				t.Fatalf("scrape %d of %+v gives a window of %v, want at least %v", i, r.Node, u.Window, l.minWindow)
			case age < 0 || age > 3*longestSampling:
				t.Fatalf("scrape %d of %+v gives a usage that is %v old", i, r.Node, age)
			}
		}
	})
}
