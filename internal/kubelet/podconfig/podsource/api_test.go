package podsource

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi/kubeapitest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func pod(name string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Namespace: "default", UID: types.UID("uid-" + name),
			ManagedFields: []metav1.ManagedFieldsEntry{{Manager: "client"}},
		},
		Spec: corev1.PodSpec{NodeName: "n1"},
	}
}

// say formats a delivery: its kind, the pods' names and the removed UIDs.
func say(d desired.Delivery) string {
	words := []string{[]string{"full", "delta", "restored"}[d.Kind]}
	for _, p := range d.Pods {
		words = append(words, p.Name)
	}
	for _, uid := range d.Removed {
		words = append(words, "-"+string(uid))
	}
	return strings.Join(words, " ")
}

// An apiRun is a running source.
type apiRun struct {
	*API
	t    *testing.T
	said chan desired.Delivery
}

func runAPI(t *testing.T, s *apiServer) *apiRun {
	t.Helper()
	r := &apiRun{t: t, said: make(chan desired.Delivery)}
	r.API = NewAPI(APIConfig{Node: "n1", Client: kubeapitest.Client(s.client), Log: log(t), Deliver: func(ctx context.Context, d desired.Delivery) {
		select {
		case r.said <- d:
		case <-ctx.Done():
		}
	}})
	testkit.Run(t, r.Run)
	return r
}

// want receives the next delivery and compares it.
func (r *apiRun) want(want string) desired.Delivery {
	r.t.Helper()
	select {
	case d := <-r.said:
		if got := say(d); got != want {
			r.t.Fatalf("got %q, want %q", got, want)
		}
		return d
	case <-r.t.Context().Done():
		r.t.Fatalf("no delivery of %q", want)
	}
	return desired.Delivery{}
}

// wantDeltas receives deltas until they add up to the given changes.
func (r *apiRun) wantDeltas(words ...string) {
	r.t.Helper()
	left := map[string]bool{}
	for _, w := range words {
		left[w] = true
	}
	for len(left) > 0 {
		var text string
		select {
		case d := <-r.said:
			text = say(d)
		case <-r.t.Context().Done():
			r.t.Fatalf("no delta of %v", left)
		}
		kind, said, _ := strings.Cut(text, " ")
		for word := range strings.FieldsSeq(said) {
			if kind != "delta" || !left[word] {
				r.t.Fatalf("got %q, want deltas of %v", text, left)
			}
			delete(left, word)
		}
	}
}

// waits reports whether a pod is pending delivery.
func (r *apiRun) waits(uid types.UID) bool {
	r.pods.mu.Lock()
	defer r.pods.mu.Unlock()
	return r.pods.pods[uid] != nil
}

// both runs a test against servers with and without streaming lists.
func both(t *testing.T, test func(t *testing.T, s *apiServer)) {
	for name, streams := range map[string]bool{"streaming list": true, "plain list": false} {
		t.Run(name, func(t *testing.T) { test(t, newAPIServer(t, streams)) })
	}
}

// TestAPI checks that the first delivery is the full set and later ones are deltas.
func TestAPI(t *testing.T) {
	both(t, func(t *testing.T, s *apiServer) {
		s.put(pod("b"))
		s.put(pod("a"))
		r := runAPI(t, s)
		d := r.want("full a b")
		if d.Source != "api" || len(d.Pods[0].ManagedFields) > 0 {
			t.Errorf("of source %q: %+v", d.Source, d.Pods[0].ObjectMeta)
		}
		switch got := r.State(); {
		case got.Pods != 2:
			t.Errorf("pods: got %v, want 2", got.Pods)
		case got.LastGood.IsZero():
			t.Error("LastGood is not set")
		case got.Failed != "":
			t.Errorf("Failed: got %q, want none", got.Failed)
		case got.Restored:
			t.Error("the state counts as restored")
		}
		s.put(pod("c"))
		if d := r.want("delta c"); len(d.Pods[0].ManagedFields) > 0 {
			t.Error("managed fields are kept")
		}
		s.put(pod("a"))
		r.want("delta a")
		s.remove("uid-b")
		r.want("delta -uid-b")
		if got := r.State().Pods; got != 2 {
			t.Errorf("%d pods, want 2", got)
		}
		want := []string{"stream"}
		if !s.streams {
			want = []string{"stream", "list", "watch 12"}
		}
		if diff := cmp.Diff(s.requests(), want); diff != "" {
			t.Errorf("questions (-got +want):\n%s", diff)
		}
	})
}

// TestAPISlowReceiver checks that changes are coalesced while the receiver is busy, and that a pod
// recreated under the same name is a new pod.
func TestAPISlowReceiver(t *testing.T) {
	both(t, func(t *testing.T, s *apiServer) {
		s.put(pod("a"))
		s.put(pod("b"))
		r := runAPI(t, s)
		r.want("full a b")
		s.put(pod("busy"))
		// Dequeued, but not yet received:
		testkit.Until(t, "the first change to be dequeued", func() bool { return r.State().Pods == 3 && !r.waits("uid-busy") })
		again := pod("a")
		again.UID = "uid-a2"
		s.remove("uid-a")
		s.put(again)
		s.put(pod("short"))
		s.remove("uid-short")
		s.put(pod("b"))
		s.remove("uid-b")
		s.put(pod("last"))
		testkit.Until(t, "the last change to be pending", func() bool { return r.waits("uid-last") })
		r.want("delta busy")
		r.want("delta a last -uid-a -uid-b")
	})
}

// TestAPIResumes checks that the watch resumes without a relist after a broken connection and after
// an outage.
func TestAPIResumes(t *testing.T) {
	both(t, func(t *testing.T, s *apiServer) {
		s.put(pod("a"))
		r := runAPI(t, s)
		r.want("full a")
		requested := s.sets()
		s.put(pod("b"))
		r.want("delta b")
		before := r.State().LastGood
		s.bookmark()
		testkit.Until(t, "a newer response", func() bool { return r.State().LastGood.After(before) })
		began := time.Now()
		s.setDown(true)
		s.put(pod("c"))
		s.remove("uid-a")
		testkit.Until(t, "a problem", func() bool { return len(r.Problems()) > 0 })
		f := r.Problems()[0]
		if f.Object.String() != "Pods" {
			t.Errorf("object: got %q, want Pods", f.Object.String())
		}
		if f.Since.Before(began) || f.Since.After(time.Now()) {
			t.Errorf("the problem began at %v, want a time from %v until now", f.Since, began)
		}
		if !strings.Contains(f.Message, "existing pods keep running") {
			t.Errorf("the message %q does not say that pods keep running", f.Message)
		}
		switch got := r.State(); {
		case got.Failed != f.Message:
			t.Errorf("Failed: got %q, want %q", got.Failed, f.Message)
		case !got.Since.Equal(f.Since):
			t.Errorf("failing since %v, want %v", got.Since, f.Since)
		case got.Pods != 2:
			t.Errorf("pods: got %v, want 2", got.Pods)
		}
		s.setDown(false)
		r.wantDeltas("c", "-uid-a")
		if got := r.Problems(); len(got) > 0 {
			t.Errorf("problems after the outage: %+v", got)
		}
		if got := s.sets(); got != requested {
			t.Errorf("the full set was requested %d times more: %q", got-requested, s.requests())
		}
		if got, want := s.requests()[len(s.requests())-1], "watch 22"; got != want {
			t.Errorf("last question: %q, want %q: the bookmark's", got, want)
		}
	})
}

// TestAPIVersionExpired checks that an expired resource version causes exactly one relist.
func TestAPIVersionExpired(t *testing.T) {
	both(t, func(t *testing.T, s *apiServer) {
		s.put(pod("a"))
		s.put(pod("b"))
		r := runAPI(t, s)
		r.want("full a b")
		s.put(pod("b"))
		r.want("delta b") // the watch has started
		before := len(s.requests())
		s.setDown(true)
		s.remove("uid-a")
		s.put(pod("c"))
		s.forget()
		s.setDown(false)
		r.want("full b c")
		s.put(pod("d"))
		r.want("delta d")
		lists := slices.DeleteFunc(s.requests()[before:], func(q string) bool { return strings.HasPrefix(q, "watch") })
		want := []string{"stream"}
		if !s.streams {
			want = []string{"stream", "list"} // the first of which is rejected
		}
		if diff := cmp.Diff(lists, want); diff != "" {
			t.Errorf("whole sets (-got +want):\n%s", diff)
		}
	})
}

// TestAPIUnreadableEvent checks that a watch that always fails at the same event does not block the
// source.
func TestAPIUnreadableEvent(t *testing.T) {
	s := newAPIServer(t, false)
	s.put(pod("a"))
	r := runAPI(t, s)
	r.want("full a")
	s.setWatches("unreadable")
	r.want("full a")
	testkit.Until(t, "a problem", func() bool { return len(r.Problems()) > 0 })
	s.setWatches("")
	s.put(pod("b"))
	// The last of them may have been in flight.
	testkit.Until(t, "pod b", func() bool { return slices.Contains([]string{"full a b", "delta b"}, say(<-r.said)) })
}

// TestAPIShortWatch checks that a server that closes each watch immediately counts as unhealthy and
// causes no relist.
func TestAPIShortWatch(t *testing.T) {
	s := newAPIServer(t, false)
	s.put(pod("a"))
	r := runAPI(t, s)
	r.want("full a")
	s.setWatches("short")
	testkit.Until(t, "a problem", func() bool { return len(r.Problems()) > 0 })
	s.put(pod("b"))
	s.setWatches("")
	r.want("delta b")
	if got := s.sets(); got != 2 || len(r.Problems()) > 0 {
		t.Errorf("requests %q, problems %v", s.requests(), r.Problems())
	}
}

// away returns a client whose server fails lists until the test lets it recover.
func away(names ...string) (client *fake.Clientset, down *atomic.Bool) {
	var pods []runtime.Object
	for _, name := range names {
		pods = append(pods, pod(name))
	}
	client, down = fakewatch.NewClientset(pods...), new(atomic.Bool)
	down.Store(true)
	client.PrependReactor("list", "pods", func(clienttesting.Action) (bool, runtime.Object, error) {
		return down.Load(), nil, errors.New("away")
	})
	return client, down
}

func TestAPIProblems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, down := away("a")
		delivered := 0
		api := NewAPI(APIConfig{Node: "n1", Client: kubeapitest.Client(client), Log: log(t), Deliver: func(context.Context, desired.Delivery) { delivered++ }})
		began := time.Now()
		testkit.Run(t, api.Run)
		time.Sleep(time.Minute)
		synctest.Wait()
		switch got := api.Problems(); {
		case len(got) != 1:
			t.Errorf("got the problems %+v, want one", got)
		case !strings.Contains(got[0].Message, "away"):
			t.Errorf("the message %q does not have the cause", got[0].Message)
		case !got[0].Since.Equal(began):
			t.Errorf("the problem began at %v, want %v", got[0].Since, began)
		}
		if got := len(client.Actions()); got < 8 || got > 20 {
			t.Errorf("%d requests in a minute", got)
		}
		down.Store(false)
		time.Sleep(time.Minute)
		synctest.Wait()
		if got := api.Problems(); len(got) != 0 || delivered != 1 {
			t.Errorf("%d deliveries, problems: %+v", delivered, got)
		}
	})
}

func TestAPIStopsBeforeFirstSet(t *testing.T) {
	client, _ := away("a")
	api := NewAPI(APIConfig{
		Node: "n1", Client: kubeapitest.Client(client), Ready: make(chan struct{}), Log: log(t),
		Restore: func(context.Context) []*corev1.Pod {
			t.Error("a source that is stopping reads the checkpoint")
			return nil
		},
	})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	testkit.Must(t, api.Run(ctx))
}

// TestAPIRestore checks that Restore is called once, and only if the server does not respond in
// time.
func TestAPIRestore(t *testing.T) {
	closed := make(chan struct{})
	close(closed)
	for _, test := range []struct {
		name       string
		ready      chan struct{} // nil: never closed
		down       bool
		remembered []*corev1.Pod
		requested  bool
		after      time.Duration // when Restore is called
		want       []string
	}{
		{"the server responds", closed, false, []*corev1.Pod{pod("old")}, false, 0, []string{"full a"}},
		{"it refuses", closed, true, []*corev1.Pod{pod("old")}, true, 0, []string{"restored old", "full a"}},
		{"the node is not registered", nil, true, []*corev1.Pod{pod("old")}, true, 5 * time.Second, []string{"restored old", "full a"}},
		{"the checkpoint is empty", closed, true, nil, true, 0, []string{"full a"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, down := away("a")
				down.Store(test.down)
				ready := make(chan struct{})
				if test.ready != nil {
					close(ready)
				}
				var requested []time.Duration
				var said []string
				began := time.Now()
				api := NewAPI(APIConfig{
					Node: "n1", Client: kubeapitest.Client(client), Ready: ready, Log: log(t),
					Restore: func(context.Context) []*corev1.Pod {
						requested = append(requested, time.Since(began))
						return test.remembered
					},
					Deliver: func(_ context.Context, d desired.Delivery) { said = append(said, say(d)) },
				})
				testkit.Run(t, api.Run)
				time.Sleep(time.Minute)
				synctest.Wait()
				wrongRequest := test.requested && len(requested) == 1 && requested[0] != test.after
				if test.requested != (len(requested) == 1) || wrongRequest {
					t.Errorf("requested at %v", requested)
				}
				if restored := len(test.remembered) > 0 && test.requested; api.State().Restored != restored {
					t.Errorf("state: %+v, want restored=%v", api.State(), restored)
				}
				down.Store(false)
				if test.ready == nil {
					close(ready)
				}
				time.Sleep(time.Minute)
				synctest.Wait()
				if diff := cmp.Diff(said, test.want); diff != "" {
					t.Errorf("deliveries (-got +want):\n%s", diff)
				}
				switch got := api.State(); {
				case got.Restored:
					t.Error("at the end: the state still counts as restored")
				case got.Pods != 1:
					t.Errorf("at the end: pods: got %v, want 1", got.Pods)
				case len(requested) > 1:
					t.Errorf("at the end: called %d times, want at most once", len(requested))
				}
			})
		})
	}
}

// A node without pods delivers one empty set, which marks the source as seen.
func TestAPIEmpty(t *testing.T) {
	both(t, func(t *testing.T, s *apiServer) { runAPI(t, s).want("full") })
}

func TestAPIStopsBeforeReady(t *testing.T) {
	testkit.Run(t, NewAPI(APIConfig{
		Node: "n1", Client: kubeapitest.Client(fakewatch.NewClientset()), Ready: make(chan struct{}), Log: log(t),
		Deliver: func(_ context.Context, d desired.Delivery) { t.Error(fmt.Sprint("delivered ", say(d))) },
	}).Run)
}
