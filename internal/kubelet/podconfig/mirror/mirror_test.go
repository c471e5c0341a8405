package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func static(name, hash string) *v1.Pod {
	return &v1.Pod{ObjectMeta: metav1.ObjectMeta{
		Namespace: "default", Name: name, UID: types.UID(hash),
		Annotations: map[string]string{"kubernetes.io/config.source": "file", "kubernetes.io/config.hash": hash},
	}}
}

func mirrorOf(name, hash, uid string) *v1.Pod {
	m := static(name, hash)
	m.UID = types.UID(uid)
	m.Annotations["kubernetes.io/config.mirror"] = hash
	return m
}

func deleting(p *v1.Pod) *v1.Pod {
	p.DeletionTimestamp = &metav1.Time{Time: time.Now()}
	return p
}

func TestPlan(t *testing.T) {
	type pods = []*v1.Pod
	tests := []struct {
		name     string
		snapshot snapshot
		want     string
	}{
		{"nothing", snapshot{prune: true}, ""},
		{"new", snapshot{static: pods{static("web", "h1")}}, "create default/web h1"},
		{"there", snapshot{static: pods{static("web", "h1")}, mirrors: pods{mirrorOf("web", "h1", "m")}}, ""},
		{"being deleted", snapshot{static: pods{static("web", "h1")}, mirrors: pods{deleting(mirrorOf("web", "h1", "m"))}}, "remove default/web m"},
		{"older version", snapshot{static: pods{static("web", "h2")}, mirrors: pods{mirrorOf("web", "h1", "m")}}, "remove default/web m"},
		{
			"older version still terminating",
			snapshot{static: pods{static("web", "h2")}, terminating: pods{static("web", "h1")}, mirrors: pods{mirrorOf("web", "h1", "m")}},
			"",
		},
		{
			"older version still terminating and has no mirror any more",
			snapshot{static: pods{static("web", "h2")}, terminating: pods{static("web", "h1")}},
			"",
		},
		{
			"older version still terminating, its mirror is of a third",
			snapshot{static: pods{static("web", "h2")}, terminating: pods{static("web", "h1")}, mirrors: pods{mirrorOf("web", "h0", "m")}},
			"remove default/web m",
		},
		{"ends", snapshot{terminating: pods{static("web", "h1")}, mirrors: pods{mirrorOf("web", "h1", "m")}, prune: true}, ""},
		{"has ended", snapshot{mirrors: pods{mirrorOf("web", "h1", "m")}, prune: true}, "remove default/web m"},
		{"of a source that was not seen", snapshot{mirrors: pods{mirrorOf("web", "h1", "m")}}, ""},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			var got []string
			for _, a := range plan(&test.snapshot) {
				if a.create != nil {
					got = append(got, "create "+a.name+" "+string(a.create.UID))
				} else {
					got = append(got, "remove "+a.name+" "+string(a.remove.UID))
				}
			}
			if s := strings.Join(got, ", "); s != test.want {
				t.Errorf("got %q, want %q", s, test.want)
			}
		})
	}
}

// fakeAPI implements the part of the pod API that this package uses.
type fakeAPI struct {
	kubeapi.Pods // nil: every other method panics

	mu   sync.Mutex
	pods map[string]*v1.Pod
	next int
	fail error
	log  []string
}

func (f *fakeAPI) in(string) kubeapi.Pods { return f }

func (f *fakeAPI) done(call, name string, err error) error {
	f.log = append(f.log, strings.TrimSpace(fmt.Sprintf("%s %s %v", call, name, err)))
	return err
}

func (f *fakeAPI) Create(_ context.Context, p *v1.Pod, _ metav1.CreateOptions) (*v1.Pod, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fail != nil {
		return nil, f.done("create", p.Name, f.fail)
	}
	if p.Spec.Priority != nil && p.Spec.PriorityClassName == "" {
		return nil, f.done("create", p.Name, apierrors.NewForbidden(v1.Resource("pods"), p.Name, errors.New("priority")))
	}
	if f.pods[p.Name] != nil {
		return nil, f.done("create", p.Name, apierrors.NewAlreadyExists(v1.Resource("pods"), p.Name))
	}
	if len(p.OwnerReferences) != 1 || p.OwnerReferences[0].UID != "node-uid" {
		return nil, f.done("create", p.Name, fmt.Errorf("got the owners %v, want only the node", p.OwnerReferences))
	}
	if p.UID != "" {
		return nil, f.done("create", p.Name, fmt.Errorf("got the UID %q, want none", p.UID))
	}
	p = p.DeepCopy()
	f.next++
	p.UID = types.UID(fmt.Sprintf("m%d", f.next))
	f.pods[p.Name] = p
	return p, f.done("create", p.Name, nil)
}

func (f *fakeAPI) Get(_ context.Context, name string, _ metav1.GetOptions) (*v1.Pod, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.pods[name] == nil {
		return nil, apierrors.NewNotFound(v1.Resource("pods"), name)
	}
	return f.pods[name], nil
}

func (f *fakeAPI) Delete(_ context.Context, name string, o metav1.DeleteOptions) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.pods[name]
	switch {
	case p == nil:
		return f.done("delete", name, apierrors.NewNotFound(v1.Resource("pods"), name))
	case *o.GracePeriodSeconds != 0:
		return f.done("delete", name, errors.New("gracefully"))
	case *o.Preconditions.UID != p.UID:
		return f.done("delete", name, apierrors.NewConflict(v1.Resource("pods"), name, errors.New("UID")))
	}
	delete(f.pods, name)
	return f.done("delete", name, nil)
}

type world struct {
	*Manager
	t        *testing.T
	api      *fakeAPI
	recorder *record.FakeRecorder
	mu       sync.Mutex
	nodeErr  error
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, api: &fakeAPI{pods: map[string]*v1.Pod{}}, recorder: record.NewFakeRecorder(20)}
	w.Manager = New(Config{
		Log: slog.New(slog.DiscardHandler), Pods: w.api.in, Node: "n1", Recorder: w.recorder,
		NodeUID: func(context.Context) (types.UID, error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			return "node-uid", w.nodeErr
		},
	})
	testkit.Run(t, w.Run)
	return w
}

func (w *world) node(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodeErr = err
}

func (w *world) fail(err error) {
	w.api.mu.Lock()
	defer w.api.mu.Unlock()
	w.api.fail = err
}

func (w *world) wantCalls(want ...string) {
	w.t.Helper()
	synctest.Wait()
	w.api.mu.Lock()
	defer w.api.mu.Unlock()
	if diff := cmp.Diff(want, w.api.log); diff != "" {
		w.t.Errorf("calls (-want +got):\n%s", diff)
	}
	w.api.log = nil
}

func TestKeepsMirrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		web := []*v1.Pod{static("web", "h1")}
		w.Set(web, nil, nil, false)
		w.wantCalls("create web <nil>")
		w.Set(web, nil, nil, false) // the watch is behind
		w.wantCalls()
		w.Set(web, nil, []*v1.Pod{mirrorOf("web", "h1", "m1")}, true)
		w.wantCalls()

		// A user deletes the mirror pod.
		w.Set(web, nil, []*v1.Pod{deleting(mirrorOf("web", "h1", "m1"))}, true)
		w.wantCalls("delete web <nil>")
		w.Set(web, nil, nil, true)
		w.wantCalls("create web <nil>")

		// The pod is edited: the new mirror is created once the old pod has terminated.
		m2 := []*v1.Pod{mirrorOf("web", "h1", "m2")}
		edited := []*v1.Pod{static("web", "h2")}
		w.Set(edited, web, m2, true)
		w.wantCalls()
		w.Set(edited, nil, m2, true)
		w.wantCalls("delete web <nil>")
		w.Set(edited, nil, nil, true)
		w.wantCalls("create web <nil>")
		if got := w.api.pods["web"].Annotations["kubernetes.io/config.mirror"]; got != "h2" {
			t.Errorf("the mirror is of version %s", got)
		}

		// The pod is removed.
		m3 := []*v1.Pod{mirrorOf("web", "h2", "m3")}
		w.Set(nil, edited, m3, true)
		w.wantCalls()
		w.Set(nil, nil, m3, true)
		w.wantCalls("delete web <nil>")
	})
}

func TestUnseenForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.Set([]*v1.Pod{static("web", "h1")}, nil, nil, true)
		w.wantCalls("create web <nil>")
		w.api.mu.Lock()
		delete(w.api.pods, "web") // before the watch has shown it
		w.api.mu.Unlock()
		time.Sleep(29 * time.Second)
		w.wantCalls()
		time.Sleep(2 * time.Second)
		w.wantCalls("create web <nil>")
	})
}

func TestNodeNotRegistered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.node(errors.New("not registered"))
		w.Set([]*v1.Pod{static("web", "h1")}, nil, nil, true)
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if len(w.recorder.Events) != 0 {
			t.Errorf("event %q while the node is only late", <-w.recorder.Events)
		}
		if got := w.Problems(); len(got) != 0 {
			t.Errorf("problems %v while the node is only late", got)
		}
		time.Sleep(50 * time.Second)
		w.wantCalls()
		switch got := w.Problems(); {
		case len(got) != 1:
			t.Errorf("got the problems %v, want one", got)
		case got[0].Object.String() != "Pod default/web":
			t.Errorf("object: got %q, want Pod default/web", got[0].Object.String())
		case !strings.Contains(got[0].Message, "not registered"):
			t.Errorf("the message %q does not say that the node is not registered", got[0].Message)
		}
		if len(w.recorder.Events) != 1 {
			t.Errorf("%d events; want one", len(w.recorder.Events))
		}
		w.node(nil)
		w.Trigger()
		w.wantCalls("create web <nil>")
		if got := w.Problems(); len(got) != 0 {
			t.Errorf("problems = %v", got)
		}
	})
}

// TestClassIsLate checks that a RuntimeClass applied shortly after its pod is not reported as a
// problem.
func TestClassIsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.fail(apierrors.NewForbidden(v1.Resource("pods"), "web", errors.New(`RuntimeClass "gvisor" not found`)))
		pod := static("web", "h1")
		pod.Spec.RuntimeClassName = new("gvisor")
		w.Set([]*v1.Pod{pod}, nil, nil, true)
		time.Sleep(5 * time.Second)
		synctest.Wait()
		if n, problems := len(w.recorder.Events), w.Problems(); n != 0 || len(problems) != 0 {
			t.Errorf("%d events and problems %v while the class is only late", n, problems)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		switch n, problems := len(w.recorder.Events), w.Problems(); {
		case n != 1:
			t.Errorf("events: got %v, want 1", n)
		case len(problems) != 1:
			t.Errorf("got the problems %v, want one", problems)
		case !strings.Contains(problems[0].Message, `"gvisor" not found`):
			t.Errorf("the message %q does not name the missing class", problems[0].Message)
		}
	})
}

func TestAPIFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.fail(errors.New("no such namespace"))
		w.Set([]*v1.Pod{static("web", "h1")}, nil, nil, true)
		w.wantCalls("create web no such namespace")
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		w.api.mu.Lock()
		calls := len(w.api.log)
		w.api.log = nil
		w.api.mu.Unlock()
		if calls < 20 || calls > 48 {
			t.Errorf("%d calls in ten minutes", calls)
		}
		if got := <-w.recorder.Events; !strings.Contains(got, "FailedMirrorPod") || len(w.recorder.Events) != 0 {
			t.Errorf("events: %q and %d more", got, len(w.recorder.Events))
		}
		w.fail(nil)
		time.Sleep(30 * time.Second)
		w.wantCalls("create web <nil>")
	})
}

func TestNameIsTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.api.pods["web"] = mirrorOf("web", "h0", "m") // not seen yet
		other := static("db", "x")
		other.Annotations = nil
		w.api.pods["db"] = other
		w.Set([]*v1.Pod{static("web", "h1"), static("db", "h2")}, nil, nil, true)
		w.wantCalls(
			`create db pods "db" already exists`,
			`create web pods "web" already exists`, "delete web <nil>")
		w.Trigger()
		w.wantCalls(`create db pods "db" already exists`, "create web <nil>")
		switch got := w.Problems(); {
		case len(got) != 1:
			t.Errorf("got the problems %v, want one", got)
		case got[0].Object.String() != "Pod default/db":
			t.Errorf("object: got %q, want Pod default/db", got[0].Object.String())
		case !strings.Contains(got[0].Message, "not a mirror pod"):
			t.Errorf("the message %q does not say that the pod is not a mirror pod", got[0].Message)
		}
	})
}

func TestPriorityWithoutClass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		pod := static("web", "h1")
		pod.Spec.Priority = new(int32(7))
		w.Set([]*v1.Pod{pod}, nil, nil, true)
		w.wantCalls(`create web pods "web" is forbidden: priority`, "create web <nil>")
		if got := w.Problems(); len(got) > 0 || pod.Spec.Priority == nil {
			t.Errorf("got the problems %v, and the static pod has the priority %v", got, pod.Spec.Priority)
		}
	})
}

func TestRejectionHasRemedy(t *testing.T) {
	forbidden := func(why string) error { return apierrors.NewForbidden(v1.Resource("pods"), "web", errors.New(why)) }
	for want, err := range map[string]error{
		"create the Namespace default":  apierrors.NewNotFound(v1.Resource("namespaces"), "default"),
		"create the PriorityClass mine": forbidden("no PriorityClass with name mine was found"),
		"change the pod's manifest":     forbidden("violates PodSecurity"),
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.fail(err)
			pod := static("web", "h1")
			pod.Spec.PriorityClassName = "mine"
			w.Set([]*v1.Pod{pod}, nil, nil, true)
			synctest.Wait()
			if got := w.Problems(); len(got) != 1 || !strings.HasPrefix(string(got[0].Hint), want) {
				t.Errorf("%v: got %v, want the remedy %q", err, got, want)
			}
		})
	}
}
