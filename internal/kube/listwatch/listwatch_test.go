package listwatch_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
)

// A script is a client whose responses a test dictates. It records its requests and a sink's calls.
type script struct {
	responses []response
	trace     []string
}

type response struct {
	err    error
	list   *v1.PodList
	events []watch.Event // followed by the end of the watch
	silent bool          // the watch lasts a minute
}

func (s *script) next(request string) response {
	s.trace = append(s.trace, request)
	r := s.responses[0]
	s.responses = s.responses[1:]
	return r
}

func (s *script) List(_ context.Context, options metav1.ListOptions) (*v1.PodList, error) {
	request := "list " + options.ResourceVersion + options.Continue
	if options.Limit == 0 {
		request += "unpaged"
	}
	r := s.next(request)
	return r.list, r.err
}

func (s *script) Watch(_ context.Context, options metav1.ListOptions) (watch.Interface, error) {
	r := s.next("watch " + options.ResourceVersion)
	w := watch.NewRaceFreeFake()
	for _, e := range r.events {
		w.Action(e.Type, e.Object)
	}
	if r.silent {
		time.AfterFunc(time.Minute, w.Stop)
	} else {
		w.Stop()
	}
	return w, r.err
}

func pod(name, version string) *v1.Pod {
	return &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, ResourceVersion: version}}
}

func page(version, next, name string) response {
	return response{list: &v1.PodList{ListMeta: metav1.ListMeta{ResourceVersion: version, Continue: next}, Items: []v1.Pod{*pod(name, "1")}}}
}

func event(kind watch.EventType, object runtime.Object) response {
	return response{events: []watch.Event{{Type: kind, Object: object}}}
}

func TestSync(t *testing.T) {
	refused := response{err: errors.New("connection refused")}
	expired := event(watch.Error, &apierrors.NewResourceExpired("too old").ErrStatus)
	tooLarge := apierrors.NewTimeoutError("too large resource version", 1)
	tooLarge.ErrStatus.Details.Causes = []metav1.StatusCause{{Type: metav1.CauseTypeResourceVersionTooLarge}}
	unknown := response{err: tooLarge}
	silent := response{silent: true}
	throttled := response{err: apierrors.NewTooManyRequests("overloaded", 1)}
	broken := event(watch.Error, &apierrors.NewInternalError(errors.New("undecodable")).ErrStatus)
	for name, test := range map[string]struct {
		responses []response
		want      string
	}{
		"pages are one list, and an interrupted one is dropped": {
			[]response{page("5", "2", "a"), refused, page("6", "2", "b"), page("6", "", "c"), event(watch.Deleted, pod("b", "7"))},
			"list , list 2, error, list , list 2, =bc, watch 6, -b",
		},
		"an expired continuation causes one request for the whole list": {
			[]response{page("5", "2", "a"), {err: apierrors.NewResourceExpired("too old")}, page("6", "", "b"), event(watch.Deleted, pod("b", "7"))},
			"list , list 2, list unpaged, =b, watch 6, -b",
		},
		"an outage does not cause a relist": {
			[]response{page("5", "", "a"), event(watch.Bookmark, pod("", "9")), refused, refused, refused, refused, event(watch.Added, pod("b", "10"))},
			"list , =a, watch 5, watch 9, error, watch 9, error, watch 9, error, watch 9, error, watch 9, +b",
		},
		"a silent watch is checked once after an outage": {
			[]response{page("5", "", "a"), refused, silent, page("5", "", "x"), silent},
			"list , =a, watch 5, error, watch 5, list 1, watch 5",
		},
		"a watch that ends at once may hide an outage": {
			[]response{page("5", "", "a"), {}, silent, page("5", "", "x")},
			"list , =a, watch 5, error, watch 5, list 1",
		},
		"a silent watch is not checked after status 429": {
			[]response{page("5", "", "a"), throttled, silent},
			"list , =a, watch 5, error, watch 5",
		},
		"a failed check is repeated": {
			[]response{page("5", "", "a"), refused, silent, throttled, silent, page("10", "", "x")},
			"list , =a, watch 5, error, watch 5, list 1, error, watch 5, list 1",
		},
		"a lagging cache is no restore": {
			[]response{page("5", "", "a"), refused, silent, page("4", "", "x"), page("6", "", "x"), silent},
			"list , =a, watch 5, error, watch 5, list 1, list , watch 5",
		},
		"a restore causes a consistent list": {
			[]response{page("10", "", "a"), refused, silent, page("9", "", "x"), page("9", "", "x"), page("9", "", "b"), silent},
			"list , =a, watch 10, error, watch 10, list 1, list , list , =b, watch 9",
		},
		"an expired version causes a relist": {
			[]response{page("5", "", "a"), event(watch.Modified, pod("a", "6")), expired, page("8", "", "b"), {}},
			"list , =a, watch 5, +a, watch 6, list 6, =b, watch 8, error",
		},
		"a version that the server does not know causes a consistent list": {
			[]response{page("5", "", "a"), event(watch.Modified, pod("a", "6")), expired, unknown, page("3", "", "b"), {}},
			"list , =a, watch 5, +a, watch 6, list 6, error, list , =b, watch 3, error",
		},
		"a server that rejects the version of its own list is failing": {
			[]response{page("5", "", "a"), expired},
			"list , =a, watch 5, error",
		},
		"a watch that makes no progress is given up": {
			[]response{page("5", "", "a"), broken, broken, broken, refused},
			"list , =a, watch 5, error, watch 5, error, watch 5, error, list , error",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &script{responses: test.responses}
				loop := listwatch.New(listwatch.Config[*v1.Pod]{
					Source:   listwatch.Typed[*v1.Pod](s),
					PageSize: 1,
					Sink: &listwatch.Funcs[*v1.Pod]{
						OnReplace: func(pods []*v1.Pod) {
							s.trace = append(s.trace, "=")
							for _, pod := range pods {
								s.trace[len(s.trace)-1] += pod.Name
							}
						},
						OnPut:    func(pod *v1.Pod) { s.trace = append(s.trace, "+"+pod.Name) },
						OnDelete: func(pod *v1.Pod) { s.trace = append(s.trace, "-"+pod.Name) },
					},
				})
				for len(s.responses) > 0 {
					if loop.Sync(t.Context()) != nil {
						s.trace = append(s.trace, "error")
					}
				}
				if got := strings.Join(s.trace, ", "); got != test.want {
					t.Errorf("got  %s\nwant %s", got, test.want)
				}
			})
		})
	}
}

func TestDetectRestore(t *testing.T) {
	refused := response{err: errors.New("connection refused")}
	for name, test := range map[string]struct {
		responses []response
		want      string
	}{
		"no outage": {[]response{{}, {}}, "watch 10, watch 10"},
		"an outage": {[]response{refused, {}, page("10", "", "x"), {}}, "watch 10, error, watch 10, list 1, watch 10"},
		"a restore": {[]response{refused, {}, page("9", "", "x"), page("9", "", "x")}, "watch 10, error, watch 10, list 1, list , expired"},
	} {
		t.Run(name, func(t *testing.T) {
			s := &script{responses: test.responses}
			client := listwatch.DetectRestore(s)
			for len(s.responses) > 0 {
				_, err := client.Watch(t.Context(), metav1.ListOptions{ResourceVersion: "10"})
				if apierrors.IsResourceExpired(err) {
					s.trace = append(s.trace, "expired")
				} else if err != nil {
					s.trace = append(s.trace, "error")
				}
			}
			if got := strings.Join(s.trace, ", "); got != test.want {
				t.Errorf("got  %s\nwant %s", got, test.want)
			}
		})
	}
}

func TestBackoffHonoursRetryAfter(t *testing.T) {
	overloaded := apierrors.NewTooManyRequests("overloaded", 20)
	for name, backoff := range map[string]listwatch.Backoff{"quick": listwatch.QuickBackoff, "cluster": listwatch.ClusterBackoff} {
		delays := map[time.Duration]bool{}
		for range 100 {
			delay := backoff(1, overloaded)
			if delay < 20*time.Second || delay > 40*time.Second {
				t.Fatalf("%s: got %v after Retry-After: 20, want 20s to 40s", name, delay)
			}
			delays[delay.Truncate(time.Second)] = true
		}
		if len(delays) < 10 {
			t.Errorf("%s: 100 clients retry in only %d different seconds", name, len(delays))
		}
	}
}
