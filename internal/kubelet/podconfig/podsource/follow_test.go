package podsource

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi/kubeapitest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestAPIModel checks that the receiver converges on the server's pods, whatever happens to pods,
// connections and the server's history, and however slow the receiver is.
func TestAPIModel(t *testing.T) {
	both(t, func(t *testing.T, s *apiServer) {
		random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
		receiver, bad := model{}, make(chan error, 1)
		state := make(chan model)
		api := NewAPI(APIConfig{Node: "n1", Client: kubeapitest.Client(s.client), Log: log(t), Deliver: func(ctx context.Context, d desired.Delivery) {
			if err := receiver.take(d); err != nil {
				select {
				case bad <- fmt.Errorf("%s: %w", say(d), err):
				default:
				}
			}
			for { // a slow receiver publishes its state
				select {
				case state <- maps.Clone(receiver):
					return
				case <-time.After(time.Duration(len(d.Pods)) * time.Millisecond):
					return
				case <-ctx.Done():
					return
				}
			}
		}})
		testkit.Run(t, api.Run)
		there := map[string]types.UID{}
		for i := range 300 {
			name := string(rune('a' + random.IntN(8)))
			uid, exists := there[name]
			switch what := random.IntN(100); {
			case what < 2:
				s.setDown(true)
			case what < 4:
				s.setDown(false)
			case what < 6:
				s.forget()
			case what < 8:
				s.bookmark()
			case exists && what < 40:
				s.remove(uid)
				delete(there, name)
			default:
				if !exists {
					uid = types.UID(fmt.Sprintf("%s-%d", name, i))
					there[name] = uid
				}
				p := pod(name)
				p.UID = uid
				s.put(p)
			}
			if random.IntN(10) == 0 {
				<-time.After(time.Millisecond)
			}
		}
		s.setDown(false)
		last := pod("z")
		last.UID = "z-last"
		s.put(last) // so that there is something to deliver
		want := s.versions()
		testkit.Until(t, "the receiver to have the server's pods", func() bool {
			select {
			case err := <-bad:
				t.Fatal(err)
			case got := <-state:
				return maps.Equal(got, want)
			case <-time.After(2 * time.Second):
				s.put(last)
				want = s.versions()
			}
			return false
		})
		if diff := cmp.Diff(api.State().Pods, len(want)); diff != "" {
			t.Errorf("pods counted (-got +want):\n%s", diff)
		}
	})
}

func (s *apiServer) versions() model {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := model{}
	for _, p := range s.pods {
		m[p.UID] = p.ResourceVersion
	}
	return m
}

// A hung server accepts requests and responds to none, except optionally lists.
type hung struct {
	typedcorev1.PodInterface
	list      *corev1.PodList // nil: lists hang too
	requested []string
}

// List responds if list is set.
func (h *hung) List(ctx context.Context, _ metav1.ListOptions) (*corev1.PodList, error) {
	h.requested = append(h.requested, "list")
	if h.list != nil {
		return h.list, nil
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

// Watch sends no events.
func (h *hung) Watch(_ context.Context, opts metav1.ListOptions) (watch.Interface, error) {
	h.requested = append(h.requested, strings.TrimSpace("watch "+opts.ResourceVersion))
	return watch.NewFake(), nil
}

// TestHungServer checks that a streaming list that never completes falls back to a plain list, and
// that a server that never responds is eventually reported as a problem.
func TestHungServer(t *testing.T) {
	for name, test := range map[string]struct {
		list      *corev1.PodList
		requested []string // in the first five minutes
		pods      int
		problem   string
	}{
		"no end of a stream": {&corev1.PodList{ListMeta: metav1.ListMeta{ResourceVersion: "7"}, Items: []corev1.Pod{*pod("a")}}, []string{"watch", "list", "watch 7"}, 1, ""},
		"no response":        {nil, []string{"watch", "list", "list", "list", "list"}, 0, "the list is incomplete after 1m0s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := &hung{list: test.list}
				delivered := 0
				client, _ := away()
				api := NewAPI(APIConfig{Node: "n1", Client: kubeapitest.Client(client), Log: log(t), Deliver: func(context.Context, desired.Delivery) { delivered++ }})
				api.loop = api.newLoop(h, true)
				stop := testkit.Run(t, api.Run)
				time.Sleep(5*time.Minute - time.Second)
				synctest.Wait()
				problems := api.Problems()
				stop()
				if got := h.requested; !slices.Equal(got, test.requested) {
					t.Errorf("requested %q, want %q", got, test.requested)
				}
				if delivered != test.pods || api.State().Pods != test.pods {
					t.Errorf("%d deliveries of %d pods, want %d", delivered, api.State().Pods, test.pods)
				}
				wrongText := len(problems) > 0 && !strings.Contains(problems[0].Message, test.problem)
				if (len(problems) > 0) != (test.problem != "") || wrongText {
					t.Errorf("problems %v, want %q", problems, test.problem)
				}
			})
		})
	}
}
