package syncloop

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/allocation"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A world is a Loop whose dependencies only record their calls.
type world struct {
	*Loop
	t        *testing.T
	events   chan observed.Event
	ended    chan struct{}
	decided  chan struct{}
	recorder *record.FakeRecorder
	sweepErr error

	evaluationsRemoved atomic.Int32

	mu               sync.Mutex
	log              []string
	listed           []int // the number of pods in each call of ObserveList
	infos            map[types.UID]lifecycle.Info
	runtime          []observed.Pod
	listErr          error
	resize           *allocation.Pending // the most recent calls
	steps            []string            // generations and memory passed to workers, and pending resizes
	pendingAdmission []types.UID         // the pods for which admission ran
	rejections       map[string]string   // by pod name: the rejection reason
	stored           map[types.UID]v1.PodStatus
	slow             bool // killed pods keep terminating until the test finishes them
}

// Deliver gives the loop the full set of a source.
func (w *world) Deliver(ctx context.Context, source string, pods []*v1.Pod) {
	w.Loop.Deliver(ctx, desired.Delivery{Source: source, Pods: pods})
}

func newWorld(t *testing.T, running ...observed.Pod) *world {
	return newWorldOf(t, desired.New("file", "api"), running...)
}

// newWorldOf is newWorld with other sources.
func newWorldOf(t *testing.T, pods *desired.Pods, running ...observed.Pod) *world {
	w := newIdleWorld(t, pods, running...)
	testkit.Run(t, w.Run)
	return w
}

// newIdleWorld is like newWorldOf, but does not start the loop.
func newIdleWorld(t *testing.T, pods *desired.Pods, running ...observed.Pod) *world {
	w := &world{
		t: t, events: make(chan observed.Event), ended: make(chan struct{}, 1), decided: make(chan struct{}, 1), recorder: record.NewFakeRecorder(100),
		infos: map[types.UID]lifecycle.Info{}, runtime: running,
		rejections: map[string]string{}, stored: map[types.UID]v1.PodStatus{},
	}
	w.Loop = New(Config{
		Log: slog.New(slog.DiscardHandler), Desired: pods,
		Workers: w, Statuses: w, Store: store{w}, Runtime: runtimeList{w}, Mirrors: w, Resizes: w, Recorder: w.recorder,
		Events: w.events, PodFinished: w.ended, Decided: w.decided, Admit: w.admit, AdmitResize: w.admit,
		Node: &v1.ObjectReference{Kind: "Node", Name: "n"}, Sweep: w.sweepAll, Known: func(uid types.UID) bool { return uid == "known" },
	})
	return w
}

func (w *world) record(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.log = append(w.log, fmt.Sprintf(format, args...))
}

// want compares the recorded calls, ignoring the periodic ones.
func (w *world) want(want ...string) {
	w.t.Helper()
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if diff := cmp.Diff(want, w.log, cmpopts.EquateEmpty()); diff != "" {
		w.t.Errorf("calls (-want +got):\n%s", diff)
	}
	w.log = nil
}

func (w *world) Update(req lifecycle.Request) {
	w.mu.Lock()
	defer w.mu.Unlock()
	line := fmt.Sprintf("%s %s", req.Kind, req.UID())
	if req.Orphan != nil {
		line = "orphan " + string(req.UID())
	}
	if req.Mirror != nil {
		line += " mirror=" + string(req.Mirror.UID)
	}
	w.log = append(w.log, line)
	if p := req.Pod; p != nil && p.Generation > 0 && len(p.Spec.Containers) > 0 {
		w.steps = append(w.steps, fmt.Sprintf("%d with %s", p.Generation, p.Spec.Containers[0].Resources.Limits.Memory()))
	}
	info := w.infos[req.UID()]
	info.UID, info.Pod = req.UID(), req.Pod
	switch req.Kind {
	case lifecycle.Create:
		info.State = lifecycle.Syncing
	case lifecycle.Update:
	case lifecycle.Kill:
		info.State = lifecycle.Finished
		if w.slow {
			info.State = lifecycle.Terminating
		}
	case lifecycle.Remove:
		info.State, info.Removed = lifecycle.Terminating, true
	}
	w.infos[req.UID()] = info
}

func (w *world) Trigger(uid types.UID) { w.record("trigger %s", uid) }

func (w *world) SyncKnown(func(types.UID) bool) {}

func (w *world) Snapshot() []lifecycle.Info {
	w.mu.Lock()
	defer w.mu.Unlock()
	var infos []lifecycle.Info
	for _, info := range w.infos {
		infos = append(infos, info)
	}
	return infos
}

// end makes a worker forget its pod.
func (w *world) end(uids ...types.UID) {
	w.mu.Lock()
	for _, uid := range uids {
		delete(w.infos, uid)
	}
	w.mu.Unlock()
	w.ended <- struct{}{}
}

func (w *world) Observe(p *v1.Pod) { w.record("observe %s", p.UID) }

func (w *world) ObserveList(pods []*v1.Pod) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.listed = append(w.listed, len(pods))
}

func (w *world) ObserveMirror(p, m *v1.Pod) {
	if m != nil {
		w.record("mirror of %s is %s", p.UID, m.UID)
	}
}

func (w *world) Reject(p *v1.Pod, why, _ string) { w.record("reject %s %s", p.UID, why) }

func (w *world) Block(p *v1.Pod, why, _ string) { w.record("hold %s %s", p.UID, why) }

func (w *world) SetPending(_ *v1.Pod, pending *allocation.Pending) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.resize = pending
	if pending != nil {
		w.steps = append(w.steps, fmt.Sprintf("%d waits", pending.Generation))
	}
}

func (w *world) RemoveEvaluation(types.UID) { w.evaluationsRemoved.Add(1) }

func (w *world) Admit(uid types.UID) { w.record("admit %s", uid) }

func (w *world) admit(p *v1.Pod, others []*v1.Pod) Verdict {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pendingAdmission = append(w.pendingAdmission, p.UID)
	switch why := w.rejections[p.Name]; why {
	case "":
		return Verdict{}
	case "waits":
		return Verdict{Wait: true}
	case "victims": // all that are not static
		v := Verdict{Reason: "OutOfcpu", Resource: "cpu"}
		for _, o := range others {
			if !strings.HasPrefix(o.Name, "static") {
				v.Preempt = append(v.Preempt, o)
			}
		}
		slices.SortFunc(v.Preempt, func(a, b *v1.Pod) int { return strings.Compare(a.Name, b.Name) })
		return v
	case "alone": // only without others
		var names []string
		for _, o := range others {
			names = append(names, o.Name)
		}
		slices.Sort(names)
		if len(others) == 0 {
			return Verdict{}
		}
		return Verdict{Reason: "OutOfcpu", Message: "beside " + strings.Join(names, ",")}
	default:
		return Verdict{Reason: why, Message: "no"}
	}
}

func (w *world) sweepAll(_ context.Context, known func(types.UID) bool) error {
	if !known("known") || known("other") {
		w.t.Error("the sweeper does not know what the workers do")
	}
	for _, o := range w.runtime {
		if !known(o.UID) {
			w.t.Errorf("the sweeper does not know %s, which the runtime has", o.UID)
		}
	}
	w.record("sweep")
	return w.sweepErr
}

func (w *world) Set(static, terminating, mirrors []*v1.Pod, prune bool) {
	var names []string
	for what, pods := range map[string][]*v1.Pod{"static": static, "ending": terminating, "mirror": mirrors} {
		for _, p := range pods {
			names = append(names, what+" "+string(p.UID))
		}
	}
	slices.Sort(names)
	w.mu.Lock()
	defer w.mu.Unlock()
	line := fmt.Sprintf("mirrors [%s] %v", strings.Join(names, ", "), prune)
	w.log = slices.DeleteFunc(w.log, func(l string) bool { return l == line })
	w.log = append(w.log, line)
}

type store struct{ *world }

func (s store) Get(uid types.UID) (v1.PodStatus, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	status, ok := s.stored[uid]
	return status, ok
}

func (s store) SetKillReason(uid types.UID, reason, message string, disrupted bool) {
	s.record("end %s: %s: %s, %v", uid, reason, message, disrupted)
}

func (s store) Forget(keep func(types.UID) bool) {
	s.mu.Lock()
	var gone []string
	for uid := range s.stored {
		gone = append(gone, string(uid))
	}
	s.mu.Unlock()
	for _, uid := range gone {
		if !keep(types.UID(uid)) {
			s.record("forget %s", uid)
			s.mu.Lock()
			delete(s.stored, types.UID(uid))
			s.mu.Unlock()
		}
	}
}

type runtimeList struct{ *world }

func (r runtimeList) Pods() []observed.Pod {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.runtime
}

func (r runtimeList) Healthy() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.listErr
}

func pod(uid, name string) *v1.Pod {
	return &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(uid), ResourceVersion: uid}}
}

func static(uid, name string) *v1.Pod {
	p := pod(uid, name)
	p.ResourceVersion = ""
	p.Annotations = map[string]string{"kubernetes.io/config.source": "file", "kubernetes.io/config.hash": uid}
	return p
}

func mirror(uid, name, hash string) *v1.Pod {
	p := pod(uid, name)
	p.Annotations = map[string]string{"kubernetes.io/config.mirror": hash}
	return p
}

func has(uid, name string, state observed.State) observed.Pod {
	return observed.Pod{
		UID: types.UID(uid), Namespace: "default", Name: name,
		Containers: []observed.Container{{Name: "c", State: state}},
	}
}

func TestLifeOfPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		ctx := t.Context()
		w.Deliver(ctx, "file", []*v1.Pod{static("s", "web")})
		w.want("create s", "mirrors [static s] false")
		w.Deliver(ctx, "api", []*v1.Pod{pod("a", "db"), mirror("m", "web", "s")})
		w.want("mirror of s is m", "observe a", "create a", "mirrors [mirror m, static s] true")

		w.events <- observed.Event{UID: "a", Kind: observed.PodChanged}
		w.want("trigger a")

		edited := pod("a", "db")
		edited.ResourceVersion, edited.Labels = "2", map[string]string{"x": "y"}
		w.Deliver(ctx, "api", []*v1.Pod{edited, mirror("m", "web", "s")})
		w.want("observe a", "update a")
		emitted := edited.DeepCopy()
		emitted.ResourceVersion, emitted.Status.Phase = "3", v1.PodRunning
		w.Deliver(ctx, "api", []*v1.Pod{emitted, mirror("m", "web", "s")})
		w.want("observe a")

		w.mu.Lock()
		w.stored["a"] = v1.PodStatus{Message: "newest"}
		w.mu.Unlock()
		var names []string
		for _, p := range w.Pods() {
			names = append(names, p.Name+" "+p.Status.Message)
		}
		if diff := cmp.Diff([]string{"db newest", "web "}, names); diff != "" {
			t.Errorf("pods (-want +got):\n%s", diff)
		}
		if p, ok := w.PodByName("default", "web"); !ok || p.UID != "s" {
			t.Errorf("web = %v", p)
		}
		if p, ok := w.PodByUID("a"); !ok || p.Status.Message != "newest" {
			t.Errorf("a = %v", p)
		}

		terminating := emitted.DeepCopy()
		terminating.ResourceVersion, terminating.DeletionTimestamp = "4", &metav1.Time{Time: time.Now()}
		w.Deliver(ctx, "api", []*v1.Pod{terminating, mirror("m", "web", "s")})
		w.want("observe a", "update a")
		w.Deliver(ctx, "api", []*v1.Pod{mirror("m", "web", "s")})
		w.want("remove a")
		w.Deliver(ctx, "file", nil)
		w.want("remove s", "mirrors [ending s, mirror m] true")
		w.end("a", "s")
		w.want("forget a", "mirrors [mirror m] true", "sweep")
	})
}

func TestNoCleanupBeforeAllSourcesAreSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, has("a", "db", observed.Running), has("x", "old", observed.Exited))
		w.stored["a"] = v1.PodStatus{}
		w.Deliver(t.Context(), "file", nil)
		time.Sleep(time.Minute)
		w.want("mirrors [] false")
		w.Deliver(t.Context(), "api", []*v1.Pod{pod("a", "db")})
		time.Sleep(2 * time.Second)
		w.want("observe a", "create a", "orphan x", "mirrors [] true", "sweep")
	})
}

// TestSweepFails checks that a failed sweep is retried and reported once.
func TestSweepFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.sweepErr = errors.New("device or resource busy")
		w.Deliver(t.Context(), "file", nil)
		w.Deliver(t.Context(), "api", nil)
		time.Sleep(time.Minute)
		synctest.Wait()
		if w.mu.Lock(); !slices.Contains(w.log, "sweep") {
			t.Error("nothing was swept")
		}
		w.mu.Unlock()
		if got := len(w.recorder.Events); got != 1 {
			t.Fatalf("%d events, want one", got)
		}
		if got, want := <-w.recorder.Events, "Warning ContainerGCFailed device or resource busy"; got != want {
			t.Errorf("event %q, want %q", got, want)
		}
	})
}

func TestRuntimeIsListedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newIdleWorld(t, desired.New("file", "api"))
		w.listErr = errors.New("not yet")
		testkit.Run(t, w.Run)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if w.Healthy() == nil {
			t.Error("healthy before anything was listed")
		}
		w.Deliver(ctx, "file", nil)
		if ctx.Err() == nil {
			t.Error("accepted a set before the runtime was listed")
		}
		w.mu.Lock()
		w.listErr = nil
		w.mu.Unlock()
		w.Deliver(t.Context(), "file", nil)
		if err := w.Healthy(); err != nil {
			t.Error(err)
		}
	})
}

func TestAdmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, has("runs", "runs", observed.Running), has("ran", "ran", observed.Exited))
		w.rejections = map[string]string{"runs": "TooBig", "ran": "TooBig", "big": "alone", "lone": "alone", "gone": "TooBig", "done": "TooBig"}
		gone, done := pod("gone", "gone"), pod("done", "done")
		gone.DeletionTimestamp = &metav1.Time{Time: time.Now()}
		done.Status.Phase = v1.PodSucceeded
		w.Deliver(t.Context(), "api", []*v1.Pod{pod("ran", "ran"), gone, done, pod("runs", "runs")})
		w.want(
			"observe runs", "create runs", // it runs: adopted, and counted first
			"observe ran", "reject ran TooBig", "kill ran",
			"observe gone", "create gone", // terminating pods skip admission
			"observe done", "create done",
		)
		w.Deliver(t.Context(), "file", []*v1.Pod{static("big", "big")})
		w.want("reject big OutOfcpu", "mirrors [static big] true")
		if got := <-w.recorder.Events; got != "Warning TooBig no" {
			t.Errorf("event = %q", got)
		}
		if got := <-w.recorder.Events; got != "Warning OutOfcpu beside gone,runs" {
			t.Errorf("event = %q", got)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if len(w.recorder.Events) != 0 {
			t.Errorf("event again: %q", <-w.recorder.Events)
		}
		w.mu.Lock()
		w.log = nil
		w.mu.Unlock()

		// Capacity is free: the static pod starts, and the other one stays rejected.
		w.Deliver(t.Context(), "api", nil)
		synctest.Wait()
		w.end("runs", "gone", "ran", "done")
		synctest.Wait()
		w.mu.Lock()
		defer w.mu.Unlock()
		i := slices.Index(w.log, "admit big")
		if i < 0 || !slices.Contains(w.log[i:], "create big") || slices.Contains(w.log, "create ran") {
			t.Errorf("calls %q", w.log)
		}
	})
}

func TestEditWhileKubeletWasDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, has("old", "web", observed.Running), has("db", "db", observed.Running))
		w.Deliver(t.Context(), "file", []*v1.Pod{static("new", "web"), static("db", "db")})
		w.want("create db", "orphan old", "create new", "mirrors [static db, static new] false")
	})
}

func TestReaddAndRejectedEdit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.Deliver(t.Context(), "api", nil)
		w.Deliver(t.Context(), "file", []*v1.Pod{static("s", "web")})
		synctest.Wait()
		w.end("s") // desired, but without a worker
		synctest.Wait()
		w.mu.Lock()
		if n := len(slices.DeleteFunc(w.log, func(l string) bool { return l != "create s" })); n != 2 {
			t.Errorf("created %d times; want twice", n)
		}
		w.log = nil
		w.rejections["db"] = "Unsupported"
		w.mu.Unlock()

		w.Deliver(t.Context(), "file", []*v1.Pod{static("s", "web"), static("d", "db")})
		w.want("reject d Unsupported", "mirrors [static d, static s] true")
		w.mu.Lock()
		w.rejections = map[string]string{}
		w.mu.Unlock()
		edited := static("d", "db")
		edited.Labels = map[string]string{"fixed": "yes"}
		w.Deliver(t.Context(), "file", []*v1.Pod{static("s", "web"), edited})
		w.want("admit d", "create d", "mirrors [static d, static s] true")
	})
}

func TestMirrorOfOlderVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.Deliver(t.Context(), "file", []*v1.Pod{static("s1", "web")})
		w.Deliver(t.Context(), "api", []*v1.Pod{mirror("m", "web", "s1")})
		w.want("create s1", "mirrors [static s1] false", "mirror of s1 is m", "mirrors [mirror m, static s1] true")
		w.Deliver(t.Context(), "file", []*v1.Pod{static("s2", "web")})
		w.want("remove s1", "create s2", "mirrors [ending s1, mirror m, static s2] true")
		newer := mirror("m", "web", "s1")
		newer.ResourceVersion, newer.Status.Phase = "9", v1.PodRunning
		w.Deliver(t.Context(), "api", []*v1.Pod{newer})
		w.want("mirror of s1 is m", "mirrors [ending s1, mirror m, static s2] true")
	})
}

func TestReadinessGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		p := pod("a", "web")
		p.Spec.ReadinessGates = []v1.PodReadinessGate{{ConditionType: "lb"}}
		w.Deliver(t.Context(), "api", []*v1.Pod{p})
		p = p.DeepCopy()
		p.ResourceVersion, p.Status.Conditions = "2", []v1.PodCondition{{Type: "lb", Status: v1.ConditionTrue}}
		w.Deliver(t.Context(), "api", []*v1.Pod{p})
		w.want("observe a", "create a", "observe a", "trigger a")
	})
}

// The worker needs the names of generated claims, which arrive as a change to the status.
func TestGeneratedClaimReachesTheWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		p := pod("a", "web")
		w.Deliver(t.Context(), "api", []*v1.Pod{p})
		p = p.DeepCopy()
		p.ResourceVersion, p.Status.ResourceClaimStatuses = "2", []v1.PodResourceClaimStatus{{Name: "gpu", ResourceClaimName: new("web-gpu-x")}}
		w.Deliver(t.Context(), "api", []*v1.Pod{p})
		w.want("observe a", "create a", "observe a", "update a")
	})
}

func TestDuplicatesAreReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		for range 3 {
			w.Loop.Deliver(t.Context(), desired.Delivery{
				Source: "file", Pods: []*v1.Pod{static("a", "web"), static("b", "web")}, Locations: []string{"web.yaml:1", "copy.yaml:7"},
			})
		}
		synctest.Wait()
		want := `Warning FailedValidation duplicate pod name "default/web": copy.yaml:7 (source "file") is ignored because web.yaml:1 (source "file") comes first; rename one of them`
		if got := <-w.recorder.Events; got != want || len(w.recorder.Events) > 0 {
			t.Errorf("events: %q and %d more, want %q", got, len(w.recorder.Events), want)
		}
		if got := w.Problems(); len(got) != 1 || got[0].Object.String() != "Pod default/web" || !strings.HasPrefix(got[0].Message, "duplicate pod name") || got[0].Since.IsZero() {
			t.Errorf("problems = %v", got)
		}
	})
}

func TestStalledLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Config{Log: slog.New(slog.DiscardHandler)})
		l.markIteration()
		time.Sleep(5 * time.Minute)
		if err := l.Healthy(); err != nil {
			t.Error(err)
		}
		time.Sleep(time.Second)
		if l.Healthy() == nil {
			t.Error("a stalled loop is healthy")
		}
	})
}
