package nodeshutdown

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A world is a fake host with a login manager and pods that terminate on request.
type world struct {
	*Manager
	t     *testing.T
	began time.Time
	state string // the state file
	stop  func()
	known chan struct{} // nil: all pods are known

	mu      sync.Mutex
	log     []string // actions with their time offsets
	active  []*v1.Pod
	takes   map[types.UID]time.Duration // how long a pod takes to terminate; default 0
	gone    map[types.UID]chan struct{}
	down    bool
	changes chan bool // nil while disconnected
	dialErr map[string]error
	held    int
}

func newWorld(t *testing.T, periods []Period, texts string) *world {
	w := &world{
		t: t, began: time.Now(), state: filepath.Join(t.TempDir(), "state"), active: podsOf(texts),
		takes: map[types.UID]time.Duration{}, gone: map[types.UID]chan struct{}{}, dialErr: map[string]error{},
	}
	w.start(periods)
	return w
}

func (w *world) start(periods []Period) {
	w.Manager = New(Config{
		Periods: periods, Open: w.open, Pods: fakePods{w}, Known: w.known, Events: w, StateFile: w.state,
		Node: &v1.ObjectReference{Kind: "Node", Name: "n1"}, Changed: func() { w.note("changed to %v", w.Err()) },
		Metrics: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler),
	})
	w.stop = testkit.Run(w.t, w.Run)
	synctest.Wait()
}

func (w *world) note(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.log = append(w.log, fmt.Sprintf("%v ", time.Since(w.began).Round(time.Second))+fmt.Sprintf(format, args...))
}

// want compares the actions since the previous call.
func (w *world) want(want ...string) {
	w.t.Helper()
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if diff := cmp.Diff(w.log, want); diff != "" {
		w.t.Errorf("got -, want +:\n%s", diff)
	}
	w.log = nil
}

func (w *world) Event(_ apiruntime.Object, _, reason, message string) {
	w.note("event %s: %s", reason, message)
}

func (w *world) open(context.Context) (Login, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.dialErr["open"]; err != nil {
		return nil, err
	}
	w.changes = make(chan bool, 10)
	return &fakeLogin{w, w.changes}, nil
}

// turn announces or cancels a shutdown.
func (w *world) turn(down bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.down = down
	if w.changes != nil {
		w.changes <- down
	}
}

// drop breaks the connection. Reconnecting fails with err, if not nil.
func (w *world) drop(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dialErr["open"] = err
	close(w.changes)
	w.changes = nil
}

type fakeLogin struct {
	w       *world
	changes chan bool
}

func (l *fakeLogin) Watch(context.Context) (<-chan bool, error) {
	l.w.mu.Lock()
	defer l.w.mu.Unlock()
	l.changes <- l.w.down
	return l.changes, nil
}

func (l *fakeLogin) Allow(_ context.Context, wait time.Duration) error {
	l.w.note("allow %v", wait)
	return l.w.dialErr["allow"]
}

func (l *fakeLogin) Inhibit(context.Context) (func() error, error) {
	l.w.mu.Lock()
	defer l.w.mu.Unlock()
	if err := l.w.dialErr["inhibit"]; err != nil {
		return nil, err
	}
	l.w.held++
	return func() error {
		l.w.note("release")
		l.w.mu.Lock()
		defer l.w.mu.Unlock()
		l.w.held--
		return nil
	}, nil
}

func (l *fakeLogin) Close() error { return nil }

func (w *world) wantHeld(want int) {
	w.t.Helper()
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.held != want {
		w.t.Errorf("%d inhibitors, want %d", w.held, want)
	}
}

type fakePods struct{ w *world }

func (f fakePods) Active() []*v1.Pod {
	f.w.mu.Lock()
	defer f.w.mu.Unlock()
	return f.w.active
}

func (f fakePods) Terminate(p *v1.Pod, grace int64) {
	f.w.note("end %s in %ds", p.UID, grace)
	f.w.mu.Lock()
	defer f.w.mu.Unlock()
	gone := make(chan struct{})
	f.w.gone[p.UID] = gone
	if takes := f.w.takes[p.UID]; takes > 0 {
		time.AfterFunc(min(takes, time.Duration(grace+1)*time.Second), func() { close(gone) })
	} else {
		close(gone)
	}
}

func (f fakePods) WaitFinished(ctx context.Context, uid types.UID) error {
	f.w.mu.Lock()
	gone := f.w.gone[uid]
	f.w.mu.Unlock()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-gone:
		return nil
	}
}

func (f fakePods) Resume(terminated []*v1.Pod) {
	var names []string
	for _, p := range terminated {
		names = append(names, string(p.UID))
	}
	f.w.note("resume %s", strings.Join(names, " "))
}

const (
	detected  = "event NodeShutdown: Shutdown manager detected shutdown event"
	cancelled = "event NodeShutdown: Shutdown manager detected shutdown cancellation"
	goesDown  = "changed to node is shutting down"
	isUp      = "changed to <nil>"
)

// TestShutdown checks order and timing: groups run in sequence, the next starts as soon as one
// finishes, and a hung group costs only its period.
func TestShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, byPriority, "a b:10 db:1000 web:1000>db crit:2000001000")
		w.takes["a"], w.takes["web"], w.takes["crit"] = 3*time.Second, time.Hour, 2*time.Second
		w.active[1].Spec.TerminationGracePeriodSeconds = new(int64(5))
		w.want("0s allow 1m40s")
		w.wantHeld(1)
		w.turn(true)
		synctest.Wait()
		if w.Err() == nil {
			t.Error("the node does not report the shutdown")
		}
		time.Sleep(time.Minute)
		w.want("0s "+goesDown, "0s "+detected, "0s end a in 10s", "0s end b in 5s",
			"3s end web in 10s", // of 20 s, db gets the other half
			"13s end db in 10s", "13s end crit in 40s", "15s release")
		w.wantHeld(0)
		if got := testutil.ToFloat64(w.metrics.end) - testutil.ToFloat64(w.metrics.start); got != 15 {
			t.Errorf("the metrics say %v s", got)
		}
		w.stop()
		w.down = false // after the boot
		w.start(byPriority)
		if got := testutil.ToFloat64(w.metrics.end) - testutil.ToFloat64(w.metrics.start); got != 15 {
			t.Errorf("after a restart the metrics say %v s", got)
		}
	})
}

// TestCancelled checks that a cancelled shutdown terminates no more pods, resumes the terminated
// ones, and inhibits the next shutdown.
func TestCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, byPriority, "a b:1000")
		w.takes["a"] = time.Hour
		w.turn(true)
		time.Sleep(2 * time.Second)
		w.turn(false)
		time.Sleep(time.Minute)
		w.want("0s allow 1m40s", "0s "+goesDown, "0s "+detected, "0s end a in 10s", "2s "+cancelled, "2s "+isUp, "2s resume a", "2s allow 1m40s", "2s release")
		w.wantHeld(1)
		if err := w.Err(); err != nil {
			t.Error(err)
		}
		w.turn(true)
		time.Sleep(time.Minute)
		w.want("1m2s "+goesDown, "1m2s "+detected, "1m2s end a in 10s", "1m12s end b in 20s", "1m12s release")
	})
}

// TestConnectionLost checks that the bus may restart at any time. Before a shutdown, a new
// inhibitor replaces the old one. During one, termination continues and the inhibitor is released.
// Missed changes are handled on reconnect.
func TestConnectionLost(t *testing.T) {
	away := errors.New("no bus")
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, byPriority, "a")
		w.takes["a"] = 5 * time.Second
		w.drop(nil)
		synctest.Wait()
		if err := w.Problem(); err == nil {
			t.Error("no problem is reported")
		}
		w.wantHeld(1)
		time.Sleep(2 * time.Second)
		w.want("0s allow 1m40s", "1s allow 1m40s", "1s release")
		w.wantHeld(1)
		if err := w.Problem(); err != nil {
			t.Errorf("problem is %v", err)
		}
		w.turn(true)
		time.Sleep(time.Second)
		w.drop(away)
		time.Sleep(10 * time.Second)
		w.want("2s "+goesDown, "2s "+detected, "2s end a in 10s", "7s release")
		w.turn(false)
		w.mu.Lock()
		w.dialErr["open"] = nil
		w.mu.Unlock()
		time.Sleep(2 * time.Second)
		w.want("14s "+cancelled, "14s "+isUp, "14s resume a", "14s allow 1m40s")
		w.wantHeld(1)
	})
}

// TestStartedLate checks that a kubelet started during a shutdown terminates its pods, although it
// holds no inhibitor.
func TestStartedLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil, "a")
		w.stop()
		w.turn(true)
		known := make(chan struct{})
		w.known = known
		w.start(byPriority)
		w.want("0s "+goesDown, "0s "+detected) // the pods are not known yet
		close(known)
		w.want("0s end a in 10s")
		w.wantHeld(0)
	})
}

func TestSourceNeverResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil, "a")
		w.stop()
		w.known = make(chan struct{})
		w.start(byPriority)
		time.Sleep(knownTimeout)
		w.turn(true)
		synctest.Wait()
		w.wantHeld(0)
		if !slices.Contains(w.log, "10s end a in 10s") {
			t.Errorf("the known pod was not terminated immediately: %q", w.log)
		}
	})
}

// TestProblems checks that failures are reported and retried, and that the inhibitor is taken even if
// logind's delay is too short.
func TestProblems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil, "a")
		w.want() // off
		w.stop()
		w.dialErr["inhibit"] = errors.New("too many")
		w.start(byPriority)
		if err := w.Problem(); err == nil || !strings.Contains(err.Error(), "too many") {
			t.Errorf("problem is %v", err)
		}
		w.mu.Lock()
		w.dialErr = map[string]error{"allow": errors.New("read-only")}
		w.mu.Unlock()
		time.Sleep(2 * time.Second)
		w.wantHeld(1)
		if err := w.Problem(); err == nil || !strings.Contains(err.Error(), "read-only") {
			t.Errorf("problem is %v", err)
		}
	})
}

// TestStopped checks that a stopping kubelet releases the inhibitor and terminates no more pods.
func TestStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, byPriority, "a b:1000")
		w.takes["a"] = time.Hour
		w.turn(true)
		synctest.Wait()
		w.stop()
		w.want("0s allow 1m40s", "0s "+goesDown, "0s "+detected, "0s end a in 10s", "0s release")
		w.wantHeld(0)
	})
}
