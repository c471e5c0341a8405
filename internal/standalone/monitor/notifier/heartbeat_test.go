package notifier

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A pulse is a running Heartbeat with the times at which its requests arrived.
type pulse struct {
	*Heartbeat

	mu       sync.Mutex
	arrived  []time.Time
	state    State
	offline  bool
	reported []health.Problem
}

func newPulse(t *testing.T, interval time.Duration) *pulse {
	p := new(pulse)
	p.Heartbeat = NewHeartbeat(HeartbeatConfig{
		Interval:      interval,
		BeatsAtChange: true,
		Log:           slog.New(slog.DiscardHandler),
		Beat: func(_ context.Context, state State) error {
			p.mu.Lock()
			defer p.mu.Unlock()
			if p.offline {
				return errors.New("no route")
			}
			p.arrived = append(p.arrived, time.Now())
			p.state = state
			return nil
		},
		Report: func(problems []health.Problem) { p.locked(func() { p.reported = problems }) },
	})
	testkit.Run(t, p.Run)
	return p
}

func (p *pulse) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// pass evaluates once a minute.
func (p *pulse) pass(minutes int, problems ...health.Problem) {
	for range minutes {
		p.Observe(problems)
		time.Sleep(time.Minute)
	}
}

func TestHeartbeatIsNeverLate(t *testing.T) {
	for _, interval := range []time.Duration{10 * time.Second, 90 * time.Second, 5 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			p := newPulse(t, interval)
			last := time.Now()
			p.pass(60)
			stuck := time.Now()
			time.Sleep(time.Hour) // an agent that evaluates nothing is not alive
			p.locked(func() {
				for _, at := range p.arrived[1:] {
					if gap := at.Sub(last); gap >= interval || gap < interval/2 {
						t.Fatalf("every %v: a gap of %v", interval, gap)
					}
					last = at
				}
			})
			if last.Before(stuck.Add(-interval)) || last.After(stuck.Add(maxEvaluationAge)) {
				t.Errorf("every %v: the last heartbeat came %v after the evaluations ended", interval, last.Sub(stuck))
			}
		})
	}
}

func TestHeartbeatFollowsErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPulse(t, time.Hour)
		expect := func(beats int, errors string) {
			t.Helper()
			p.locked(func() {
				if got := fmt.Sprint(p.state.Errors); len(p.arrived) != beats || got != errors {
					t.Errorf("got %d heartbeats and %s, want %d and %s", len(p.arrived), got, beats, errors)
				}
			})
		}
		silenced := crash("ignored")
		silenced.Silenced = true
		p.pass(2, silenced)
		web := crash("web")
		web.Confirmed = false
		p.pass(1, web)
		expect(1, "[]")
		p.pass(5, web, crash("db"))
		expect(2, "[CrashLoop]")

		p.locked(func() { p.offline = true })
		p.pass(1)
		p.locked(func() {
			if !health.Has(p.reported, health.NotificationFailed) {
				t.Error("a failing heartbeat is not reported")
			}
			p.offline = false
		})
		p.pass(1)
		expect(3, "[]")
	})
}

func TestBeat(t *testing.T) {
	received := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/secret-gone":
			http.NotFound(w, r)
		case "/secret-moved":
			http.Redirect(w, r, "/login", http.StatusFound)
		case "/login":
		default:
			body, _ := io.ReadAll(r.Body)
			received <- strings.TrimSpace(fmt.Sprint(r.Method, " ", r.URL, " ", string(body)))
		}
	}))
	defer server.Close()
	healthy := State{Node: "box", Version: "1", Ready: true, Manifests: "abc", BackupAgeSeconds: new(int64(60))}
	failing := State{Errors: []health.Code{health.CrashLoop, health.JobFailed}}
	for _, test := range []struct {
		monitor Monitor
		state   State
		want    string
	}{
		{Monitor{URL: "/ping"}, failing, "GET /ping"},
		{Monitor{URL: "/ping", Failures: nodeconfig.Healthchecks}, healthy, "GET /ping"},
		{Monitor{URL: "/ping/?create=1", Failures: nodeconfig.Healthchecks}, failing, "GET /ping/fail?create=1"},
		{Monitor{URL: "/push?status=up&msg=OK", Failures: nodeconfig.UptimeKuma}, failing, "GET /push?msg=CrashLoop%2C+JobFailed&status=down"},
		{
			Monitor{URL: "/ping", WantsState: true},
			healthy,
			`POST /ping {"node":"box","version":"1","ready":true,"manifestRevision":"abc","errors":[],"warnings":[],"backupAgeSeconds":60}`,
		},
	} {
		m := test.monitor
		m.URL = server.URL + m.URL
		m.Interval = time.Minute
		if err := m.Beat(t.Context(), test.state); err != nil {
			t.Fatal(err)
		}
		if got := <-received; got != test.want {
			t.Errorf("got %s, want %s", got, test.want)
		}
	}
	for _, path := range []string{"/secret-gone", "/secret-moved"} {
		m := Monitor{URL: server.URL + path, Interval: time.Minute, WantsState: true}
		if err := m.Beat(t.Context(), healthy); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want an error without the path", path, err)
		}
	}
}

func TestBeatThatIsNotCounted(t *testing.T) {
	const page = "<!DOCTYPE html><title>Sign in</title>"
	for name, test := range map[string]struct {
		redirects  bool
		body, want string
	}{
		"accepted":                  {body: "OK"},
		"accepted with a page":      {body: page},
		"accepted after a redirect": {redirects: true, body: `{"ok":true}`},
		"a login page":              {redirects: true, body: page, want: "needs no login"},
		"an unknown check":          {body: "OK (not found)", want: "no check"},
		"a rate limit":              {body: "OK (rate limited)\n", want: "rate limit"},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if test.redirects && r.URL.Path == "/ping" {
					http.Redirect(w, r, "/final", http.StatusFound)
					return
				}
				fmt.Fprint(w, test.body)
			}))
			defer server.Close()

			err := Monitor{URL: server.URL + "/ping", Interval: time.Minute}.Beat(t.Context(), State{})
			if (err == nil) != (test.want == "") || (err != nil && !strings.Contains(err.Error(), test.want)) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
}
