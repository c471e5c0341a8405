package notifier

import (
	"context"
	"errors"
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

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/remote"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A world is a monitor and a notifier with two destinations, on the clock of a synctest bubble.
type world struct {
	t        *testing.T
	cfg      Config
	pastFile string
	ready    func()
	stop     func()

	mu       sync.Mutex
	problems []health.Problem
	offline  map[string]bool
	received map[string][]Message
	rejects  string // messages with this text
	reported []health.Problem
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, offline: map[string]bool{}, received: map[string][]Message{}, stop: func() {}}
	w.pastFile = filepath.Join(t.TempDir(), "problems.json")
	w.cfg = Config{
		Node: "box",
		URLs: []string{"a://", "b://"},
		File: filepath.Join(t.TempDir(), "history", "notifications.json"),
		Log:  slog.New(slog.DiscardHandler),
		Send: func(_ context.Context, url string, m Message) (err error) {
			w.locked(func() {
				switch {
				case w.offline[url]:
					err = errors.New("no route")
				case w.rejects != "" && strings.Contains(m.Text, w.rejects):
					err = errRejected
				case m.Text != "":
					w.received[url] = append(w.received[url], m)
				}
			})
			return err
		},
		Report: func(problems []health.Problem) { w.locked(func() { w.reported = problems }) },
	}
	w.restart()
	return w
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) restart() {
	w.stop()
	ready := make(chan struct{})
	m := monitor.New(monitor.Config{Ready: ready, File: w.pastFile, Log: w.cfg.Log, Evaluate: func(context.Context) (problems []health.Problem) {
		w.locked(func() { problems = w.problems })
		return problems
	}})
	n := New(w.cfg)
	m.Subscribe(n.Observe)
	stopMonitor, stopNotifier := testkit.Run(w.t, m.Run), testkit.Run(w.t, n.Run)
	w.ready = sync.OnceFunc(func() { close(ready) })
	w.stop = sync.OnceFunc(func() {
		stopMonitor()
		stopNotifier()
	})
}

// pass gives the node these problems for a while. It returns between two of the monitor's evaluations.
func (w *world) pass(minutes int, problems ...health.Problem) {
	w.locked(func() { w.problems = problems })
	w.ready()
	end := time.Now().Round(time.Minute).Add(time.Duration(minutes) * time.Minute)
	time.Sleep(time.Until(end) - time.Second)
}

// expect checks the titles that a destination has received since the last call, and returns the texts.
func (w *world) expect(url string, want ...string) (texts string) {
	w.t.Helper()
	var got []string
	w.locked(func() {
		for _, m := range w.received[url] {
			got, texts = append(got, strings.TrimPrefix(m.Title, "Holdfast box: ")), texts+m.Text
		}
		delete(w.received, url)
	})
	if !slices.Equal(got, want) {
		w.t.Errorf("%s received %q, want %q", url, got, want)
	}
	return texts
}

func crash(name string) health.Problem {
	return health.Problem{
		Code: "CrashLoop", Severity: health.Error, Object: health.Pod("default", name), Confirmed: true,
		Message: "password=hunter2", Hint: "hunter2", Text: "hunter2", Log: health.Log{Tail: "hunter2"},
	}
}

func TestBeginningAndEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.pass(1, crash("passing"))
		w.pass(10)
		w.expect("a://")
		if _, err := os.Stat(w.cfg.File); err == nil {
			t.Error("a node without news writes its state")
		}

		w.pass(30, crash("web"), crash("db"))
		if text := w.expect("a://", "2 errors"); !strings.Contains(text, "ERROR Pod default/web: CrashLoop") || strings.Contains(text, "hunter2") {
			t.Errorf("got %q, want the object and the code, and no text of the problem", text)
		}
		w.restart()
		w.pass(2) // the pods have not crashed again yet
		w.pass(30, crash("web"), crash("db"))
		w.expect("a://")

		w.pass(30, crash("db"))
		if text := w.expect("a://", "1 resolved"); !strings.Contains(text, "RESOLVED Pod default/web") {
			t.Errorf("got %q", text)
		}
	})
}

func TestWarningBecomesError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, warning := newWorld(t), crash("web")
		warning.Severity = health.Warning
		for range 3 {
			w.pass(3, warning)
			w.pass(3, crash("web"))
		}
		w.expect("a://", "1 warning", "1 error")

		w.cfg.ErrorsOnly = true
		w.restart()
		warning.Object.Name = "other"
		w.pass(3, crash("web"), warning)
		w.expect("a://")
	})
}

func TestFlapping(t *testing.T) {
	for _, test := range []struct {
		broken, healthy int // minutes
		want            []string
	}{
		{1, 1, []string{"1 error"}},
		{2, 10, []string{"1 error", "1 resolved", "1 error"}},
		{2, 60, []string{"1 error", "1 resolved", "1 error", "1 resolved", "1 error"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			for range 50 {
				w.pass(test.broken, crash("web"))
				w.pass(test.healthy)
			}
			w.expect("a://", test.want...)
		})
	}
}

func TestOffline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.locked(func() { w.offline["a://"] = true })
		w.pass(5, crash("web"))
		w.pass(10)
		w.expect("b://", "1 error", "1 resolved")
		w.locked(func() {
			if len(w.reported) != 1 || w.reported[0].Field != "notifications.urls[0] (a)" {
				t.Errorf("got %v, want a problem of the first URL", w.reported)
			}
			clear(w.offline)
		})
		w.restart()
		w.pass(5)
		w.expect("a://", "1 error, 1 resolved")
		w.expect("b://")
	})
}

func TestUnusableState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		if err := os.WriteFile(filepath.Dir(w.cfg.File), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		w.restart()
		w.pass(10, crash("web"))
		w.expect("a://", "1 error")
	})
}

func TestEndTimeSurvivesRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.pass(5, crash("web"))
		w.expect("a://", "1 error")
		ended := time.Now().Round(time.Minute).Local().Format("(Jan 2 15:04)")
		w.pass(2)
		w.stop()
		time.Sleep(3 * time.Hour)
		w.restart()
		w.pass(10)
		if text := w.expect("a://", "1 resolved"); !strings.Contains(text, ended) {
			t.Errorf("got %q, want the time %s", text, ended)
		}
	})
}

func TestRejectedMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.locked(func() { w.rejects = "offensive" })
		w.pass(5, crash("offensive"))
		w.pass(5, crash("offensive"), crash("web"))
		if text := w.expect("a://", "1 error", "1 error"); !strings.Contains(text, "default/web") {
			t.Errorf("got %q, want the later problem", text)
		}

		// A service that rejects everything has a wrong URL, and loses no event.
		w.locked(func() { w.rejects = " " })
		w.pass(5, crash("offensive"), crash("web"), crash("db"))
		w.locked(func() { w.rejects = "" })
		w.pass(6, crash("offensive"), crash("web"), crash("db"))
		if text := w.expect("a://", "1 error"); !strings.Contains(text, "default/db") {
			t.Errorf("got %q, want the problem that had to wait", text)
		}
	})
}

func TestSilenceIsNoEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		p := crash("web")
		w.pass(5, p)
		p.Silenced = true
		w.pass(30, p)
		w.pass(30)
		w.expect("a://", "1 error")
	})
}

func TestEachRebootIsOneMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		for range 3 {
			w.restart()
			w.pass(10, health.Problem{Code: health.UnplannedReboot, Severity: health.Warning})
			w.pass(10)
		}
		w.expect("a://", "1 warning", "1 warning", "1 warning")
	})
}

func TestLongQueue(t *testing.T) {
	var q queue
	for i := range 2 * maxQueued {
		q.add([]event{{Severity: health.Error, Text: fmt.Sprintf("<@everyone>\n%d.yaml", i)}})
	}
	text := q.message("box").Text
	if !strings.HasPrefix(text, "(985 earlier changes)\nERROR ??everyone??985.yaml") || strings.Count(text, "\n") != maxLines+1 {
		t.Errorf("got %q", text)
	}
}

func TestRecipients(t *testing.T) {
	for configured, want := range map[string]string{
		"smtp://u:p%40@h/?To=a+x@h,b@h,&from=f": "smtp://u:p%40@h/?from=f&to=a+x%40h smtp://u:p%40@h/?from=f&to=b%40h",
		"smtp://h/?to=a@h&from=f":               "smtp://h/?to=a@h&from=f",
		"telegram://1:t@telegram?chats=1,2,1":   "telegram://1:t@telegram?chats=1 telegram://1:t@telegram?chats=2",
		"twilio://a:b@+1/+2/+3":                 "twilio://a:b@+1/+2 twilio://a:b@+1/+3",
		"pushbullet://t/phone/#news":            "pushbullet://t/phone pushbullet://t/%23news",
		"ntfy://h/t?tags=a,b":                   "ntfy://h/t?tags=a,b",
		"smtp://%":                              "smtp://%",
	} {
		var got []string
		for _, r := range Recipients([]string{configured}) {
			got = append(got, r.URL)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %q", configured, got, want)
		}
	}
}

func TestDeadRecipient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const both, gone, working = "smtp://h?to=gone,ok", "smtp://h?to=gone", "smtp://h?to=ok"
		w := newWorld(t)
		w.locked(func() { w.offline[gone] = true })
		w.cfg.URLs = []string{both}
		of040 := state{Version: 1, Queues: map[string]*queue{queueKey(both): {Events: []event{{Severity: health.Warning}}}}}
		if err := of040.store(w.cfg.File); err != nil {
			t.Fatal(err)
		}
		w.restart()
		w.pass(30, crash("web"))
		w.expect(working, "1 warning", "1 error")

		w.locked(func() { clear(w.offline) })
		w.pass(6, crash("web"))
		w.expect(gone, "1 error, 1 warning")
		w.expect(working)
	})
}

func TestRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		send, busyUntil := w.cfg.Send, time.Now().Add(90*time.Second)
		w.cfg.Send = func(ctx context.Context, url string, m Message) error {
			if m.Text != "" && time.Now().Before(busyUntil) {
				return remote.RetryAfter(errors.New("busy"), "1200")
			}
			return send(ctx, url, m)
		}
		w.restart()
		w.pass(20, crash("web"))
		w.expect("a://")
		w.pass(8, crash("web"))
		w.expect("a://", "1 error")
	})
}

func TestAnnouncementsOfRelease040(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.cfg.File = filepath.Join(t.TempDir(), "notifications.json")
		const stored = `{"version": 1, "problems": {"CrashLoop Pod default/web": {"subject": "web", "announced": "error"},
			"CrashLoop Pod default/db": {"subject": "db", "announced": "error"}, "CrashLoop Pod default/passing": {"subject": "passing"}}}`
		if err := os.WriteFile(w.cfg.File, []byte(stored), 0o600); err != nil {
			t.Fatal(err)
		}
		w.restart()
		w.pass(30, crash("web"))
		w.expect("a://", "1 resolved")
	})
}
