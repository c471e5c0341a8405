package monitor

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

var crash = health.Problem{Code: health.CrashLoop, Severity: health.Error, Object: health.Pod("a", "web"), Message: "exits"}

// A node has the problems that a test sets.
type node struct {
	*Monitor
	ready chan struct{}
	stop  func()

	mu                    sync.Mutex // guards the fields below
	problems, received    []health.Problem
	evaluations, notified int
}

func startNode(t *testing.T, file string, problems ...health.Problem) *node {
	t.Helper()
	n := &node{ready: make(chan struct{}), problems: problems}
	n.Monitor = New(Config{Ready: n.ready, File: file, Log: slog.New(slog.DiscardHandler), Evaluate: func(context.Context) []health.Problem {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.evaluations++
		return n.problems
	}})
	n.Subscribe(func(problems []health.Problem) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.notified++
		n.received = problems
	})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- n.Run(ctx) }()
	n.stop = func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	return n
}

// have gives the node these problems for a while.
func (n *node) have(d time.Duration, problems ...health.Problem) {
	synctest.Wait()
	n.mu.Lock()
	n.problems = problems
	n.mu.Unlock()
	time.Sleep(d)
	synctest.Wait()
}

// notification returns what the subscribers received last.
func (n *node) notification() []health.Problem {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.received
}

func (n *node) past() string {
	var lines []string
	for _, p := range n.Past() {
		lines = append(lines, fmt.Sprint(p.Severity, " ", p.Message, " for ", p.Lasted()))
	}
	return strings.Join(lines, "; ")
}

func TestEpisodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "history", "problems.json")
		n := startNode(t, file, crash)
		close(n.ready)
		n.have(5*time.Minute, crash)
		n.have(3 * time.Minute) // a flap
		began := time.Now().Add(period)
		n.have(2*time.Minute, crash)
		n.stop()

		n = startNode(t, file, crash)
		defer n.stop()
		close(n.ready)
		synctest.Wait()
		if got := n.Problems(t.Context()); len(got) != 1 || !got[0].Since.Equal(began) || n.past() != "" {
			t.Errorf("after a flap and a restart: got %+v and the past %q, want one problem since %v", got, n.past(), began)
		}
		milder := crash
		milder.Severity, milder.Message = health.Warning, "recovers"
		n.have(9*time.Minute, milder)
		n.have(time.Hour)
		n.have(time.Minute, milder)
		n.have(time.Hour)
		if got, want := n.past(), "warning recovers for 60s; error exits for 2 times in 20m"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		if n.have(retention); n.past() != "" {
			t.Errorf("after a week: %s", n.past())
		}
	})
}

func TestIdleNodeEvaluatesOnceAMinuteAndWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "problems.json")
		n := startNode(t, file)
		defer n.stop()
		close(n.ready)
		n.have(time.Hour)
		if _, err := os.Stat(file); err == nil || n.evaluations != 61 || n.notified != 61 {
			t.Errorf("%d evaluations, %d notifications, file: %v", n.evaluations, n.notified, err)
		}
	})
}

func TestStartupIsNotRecordedUnlessItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, filepath.Join(t.TempDir(), "problems.json"), crash)
		defer n.stop()
		synctest.Wait()
		if got := n.Problems(t.Context()); len(got) != 1 || len(n.Current()) != 0 {
			t.Errorf("got %v, and recorded %v", got, n.Current())
		}
		if n.have(period, crash); len(n.Current()) != 1 {
			t.Error("a node that does not become ready records no problems")
		}
	})
}

func TestRestartEndsNoProblemOfUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "problems.json")
		full := health.Problem{Code: health.VolumeFull, Severity: health.Error, Message: "full", Hint: "enlarge it"}
		n := startNode(t, file, full, crash)
		close(n.ready)
		n.have(period, full, crash)
		n.stop()

		n = startNode(t, file)
		defer n.stop()
		close(n.ready)
		n.have(period)
		if got := n.Current(); len(got) != 1 || got[0].String() != "full; enlarge it" {
			t.Errorf("before the volume is measured again: got %v", got)
		}
		if n.have(period); len(n.Current()) != 0 {
			t.Errorf("once it has been measured: got %v", n.Current())
		}
	})
}

func TestRestartRepeatsNoForecast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "problems.json")
		claim := health.ParseObject("PersistentVolumeClaim a/db")
		filling := health.Problem{Code: health.VolumeFilling, Severity: health.Warning, Object: claim, Message: "will be full in 5m"}
		n := startNode(t, file, filling)
		close(n.ready)
		n.have(period, filling)
		n.stop()

		n = startNode(t, file)
		defer n.stop()
		close(n.ready)
		n.have(period)
		if got := n.Current(); len(got) != 1 || strings.Contains(got[0].Message, "5m") {
			t.Errorf("before a new forecast: got %v, want the problem without a time", got)
		}
		n.have(period, health.Problem{Code: health.VolumeOverSize, Severity: health.Warning, Object: claim})
		if got := n.Current(); health.Has(got, health.VolumeFilling) {
			t.Errorf("once the volume is full: got %v", got)
		}
	})
}

func TestOutageEndsNoProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, filepath.Join(t.TempDir(), "problems.json"), crash)
		defer n.stop()
		close(n.ready)
		n.have(time.Hour, health.Problem{Code: health.StatusIncomplete, Severity: health.Warning})
		if got := n.Current(); len(got) != 2 || !keysOf(got)[crash.Key()] || n.past() != "" {
			t.Errorf("got %v and the past %q", got, n.past())
		}
	})
}

func TestOutageEndsNoSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silenced := crash
		silenced.Silenced = true
		n := startNode(t, filepath.Join(t.TempDir(), "problems.json"), silenced)
		defer n.stop()
		close(n.ready)
		n.have(time.Hour, crash, health.Problem{Code: health.StatusIncomplete, Severity: health.Warning})
		if got := n.Current(); health.Has(got, health.CrashLoop) {
			t.Errorf("got %v", got)
		}
	})
}

func TestProblemIsWithheldUntilItsAnnotationsAreRead(t *testing.T) {
	incomplete := health.Problem{Code: health.StatusIncomplete, Severity: health.Warning}
	unread := crash
	unread.Object.Kind = "Deployment"
	silenced := unread
	silenced.Silenced = true
	for name, tc := range map[string]struct {
		later    []health.Problem
		recorded bool
	}{
		"an annotation silences it": {later: []health.Problem{silenced}},
		"no annotation silences it": {later: []health.Problem{unread}, recorded: true},
		"the outage lasts":          {later: []health.Problem{unread, incomplete}, recorded: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startNode(t, filepath.Join(t.TempDir(), "problems.json"), unread, incomplete)
				defer n.stop()
				close(n.ready)
				n.have(maxWithheld-period, unread, incomplete)
				if got := n.Problems(t.Context()); len(got) != 2 || !keysOf(got)[unread.Key()] {
					t.Errorf("during the outage: got %v, want the crash and the outage", got)
				}
				if health.Has(n.notification(), health.CrashLoop) {
					t.Error("during the outage: subscribers receive the crash")
				}

				n.have(period, tc.later...)
				shown, _ := health.SplitSilenced(n.notification())
				if got := health.Has(shown, health.CrashLoop); got != tc.recorded {
					t.Errorf("later: subscribers receive the crash: %v, want %v", got, tc.recorded)
				}
				if strings.Contains(n.past(), crash.Message) {
					t.Errorf("got the past %q", n.past())
				}
			})
		})
	}
}

func TestEvaluationFromBeforeTheStartIsNotRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, filepath.Join(t.TempDir(), "problems.json"), crash)
		defer n.stop()
		phase := n.Phase()
		close(n.ready)
		synctest.Wait()
		n.Record(t.Context(), phase, nil)
		if len(n.Current()) != 1 || n.notified != 1 {
			t.Errorf("got %v after %d notifications, want the crash after one", n.Current(), n.notified)
		}
	})
}

func TestRestartEndsNoProblemOfTheAPI(t *testing.T) {
	rejected := health.Problem{Code: health.PodCreateFailed, Severity: health.Error, Object: crash.Object}
	rejectedAgain := rejected
	rejectedAgain.Since = time.Date(2001, 1, 1, 0, 0, 0, 0, time.UTC) // after the start of the test's clock
	issuer := health.Problem{Code: health.ResourceNotReady, Severity: health.Error, Object: health.Object{Kind: "ClusterIssuer", Name: "acme"}}
	for name, tc := range map[string]struct {
		before    health.Problem
		after     []health.Problem
		slowStart bool
	}{
		"the node does not become ready": {before: crash, slowStart: true},
		"the API does not respond":       {before: issuer, after: []health.Problem{{Code: health.StatusIncomplete, Severity: health.Warning}}},
		"the events are lost":            {before: rejected},
		"the events are new":             {before: rejected, after: []health.Problem{rejectedAgain}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				file := filepath.Join(t.TempDir(), "problems.json")
				began := time.Now()
				n := startNode(t, file, tc.before)
				close(n.ready)
				n.have(period, tc.before)
				n.stop()

				n = startNode(t, file, tc.after...)
				defer n.stop()
				if tc.slowStart {
					time.Sleep(period)
				} else {
					close(n.ready)
				}
				synctest.Wait()
				if got := n.Current(); len(got) == 0 || got[0].Key() != tc.before.Key() || !got[0].Since.Equal(began) {
					t.Errorf("got %#v, want %s since %v", got, tc.before.Code, began)
				}
			})
		})
	}
}

func TestDamagedOrUnwritableFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "problems.json")
		if err := os.MkdirAll(filepath.Join(file, "x"), 0o700); err != nil {
			t.Fatal(err)
		}
		n := startNode(t, file, crash)
		defer n.stop()
		close(n.ready)
		if n.have(period, crash); !health.Has(n.Current(), health.HistoryNotSaved) || !health.Has(n.Current(), health.CrashLoop) {
			t.Errorf("got %v, want the crash and the failure to save it", n.Current())
		}
		if err := os.RemoveAll(file); err != nil {
			t.Fatal(err)
		}
		if n.have(2*saveInterval, crash); health.Has(n.Current(), health.HistoryNotSaved) {
			t.Errorf("after the repair: %v", n.Current())
		}
	})
}

func TestEpisodesAreBounded(t *testing.T) {
	var e episodes
	for i := range 3 * maxEpisodes {
		p := crash
		p.Object.Name, p.Message = fmt.Sprint("job-", i), strings.Repeat("x", 5000)
		e.update([]health.Problem{p}, time.Now())
	}
	file := filepath.Join(t.TempDir(), "problems.json")
	if err := store(file, e.list); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}
	if perMinute := info.Size() / int64(saveInterval.Minutes()); len(e.list) != maxEpisodes || perMinute > 50<<10 {
		t.Errorf("%d episodes, which write up to %d bytes a minute", len(e.list), perMinute)
	}
}

func TestGauge(t *testing.T) {
	m := New(Config{})
	m.current = []health.Problem{crash, crash, {Object: health.Pod("a", "\xff")}}
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(m)
	families, err := registry.Gather()
	if err != nil || len(families) != 1 || len(families[0].GetMetric()) != 1 {
		t.Fatalf("got %v, %v, want one series", families, err)
	}
	series := families[0].GetMetric()[0]
	got := fmt.Sprint(series.GetGauge().GetValue())
	for _, label := range series.GetLabel() {
		got += " " + label.GetName() + "=" + label.GetValue()
	}
	if want := "2 code=CrashLoop kind=Pod name=web namespace=a severity=error"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFailingEvaluationsAreAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		incomplete := health.Problem{Code: health.StatusIncomplete, Severity: health.Warning, Object: health.Node("n1")}
		n := startNode(t, filepath.Join(t.TempDir(), "problems.json"))
		defer n.stop()
		close(n.ready)
		for range 2 {
			for _, want := range []health.Severity{health.Warning, health.Error} {
				n.have(time.Minute, incomplete)
				if got := n.notification(); len(got) != 1 || got[0].Severity != want || got[0].Confirmed != (want == health.Error) {
					t.Errorf("got %+v, want one %s, and an alert only for an error", got, want)
				}
			}
			n.have(time.Minute)
		}
	})
}

func TestOneMistakeDisplacesNoOtherProblem(t *testing.T) {
	var mistakes []health.Problem
	for i := range 1000 {
		mistakes = append(mistakes, health.Problem{Code: health.ManifestInvalid, File: fmt.Sprint(i, ".yaml")})
	}
	var e episodes
	for _, problems := range [][]health.Problem{{crash}, mistakes, nil} {
		e.update(problems, time.Now())
	}
	if len(e.list) != maxEpisodes || e.list[0].Code != crash.Code {
		t.Errorf("got %d episodes, the first of which is %v", len(e.list), e.list[0])
	}
}

func TestOneNamespaceDisplacesNoOtherProblem(t *testing.T) {
	flood := slices.Repeat([]health.Problem{crash}, 1000)
	for i := range flood {
		flood[i].Object = health.Pod("user", fmt.Sprint(i))
	}
	var e episodes
	for _, problems := range [][]health.Problem{{crash}, flood, nil} {
		e.update(problems, time.Now())
	}
	if len(e.list) != maxEpisodes || e.list[0].Object != crash.Object {
		t.Errorf("got %d episodes, the first of which is %v", len(e.list), e.list[0])
	}
}

func TestSinceAndConfirmation(t *testing.T) {
	// Each string has a character for each minute. A digit is the minute of a Since, and a dot is an absence.
	for name, tc := range map[string]struct{ file, reported, since, confirmed string }{
		"a crash loop":                  {"", "0113", "0000", "nyyy"},
		"a return":                      {"", "00.334", "00.333", "ny.yyy"},
		"two single observations":       {"", "0......7", "0......7", "n......n"},
		"another edit fails later":      {"a.yaml", "00..444", "00..444", "ny..yyy"},
		"another edit fails in between": {"a.yaml", "0022", "0022", "nyyy"},
		"the message keeps changing":    {"a.yaml", "012", "012", "nyy"},
	} {
		var e episodes
		var since, confirmed strings.Builder
		minute := func(m int) time.Time { return time.Date(2026, 1, 1, 0, m, 0, 0, time.UTC) }
		for now, reported := range tc.reported {
			if reported == '.' {
				e.update(nil, minute(now))
				since.WriteByte('.')
				confirmed.WriteByte('.')
				continue
			}
			problems := []health.Problem{{File: tc.file, Since: minute(int(reported - '0'))}}
			e.update(problems, minute(now))
			fmt.Fprint(&since, problems[0].Since.Minute())
			confirmed.WriteByte(map[bool]byte{true: 'y', false: 'n'}[problems[0].Confirmed])
		}
		if since.String() != tc.since || confirmed.String() != tc.confirmed {
			t.Errorf("%s: got %s and %s, want %s and %s", name, &since, &confirmed, tc.since, tc.confirmed)
		}
	}
}
