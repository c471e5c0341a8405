package apicache

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
)

func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := func(name string) *v1.Pod {
			return &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"trim": "me"}}}
		}
		var failure atomic.Pointer[error]
		var events atomic.Pointer[watch.FakeWatcher]
		failure.Store(new(error))
		w := NewWatch(&cache.ListWatch{
			ListWithContextFunc: func(context.Context, metav1.ListOptions) (runtime.Object, error) {
				return &v1.PodList{Items: []v1.Pod{*pod("c"), *pod("a")}}, *failure.Load()
			},
			WatchFuncWithContext: func(_ context.Context, options metav1.ListOptions) (watch.Interface, error) {
				if options.SendInitialEvents != nil {
					return nil, apierrors.NewBadRequest("no streaming lists")
				}
				events.Store(watch.NewFake())
				return events.Load(), *failure.Load()
			},
		}, func(pod *v1.Pod) { pod.Labels = nil })
		go w.Run(t.Context())
		check := func(want string, wantErr error) {
			t.Helper()
			time.Sleep(2 * forbiddenDelay)
			pods, err := w.List()
			var got strings.Builder
			for _, pod := range pods {
				got.WriteString(pod.Name + pod.Labels["trim"])
			}
			if got.String() != want || !errors.Is(err, wantErr) {
				t.Errorf("got %q, %v; want %q, %v", &got, err, want, wantErr)
			}
		}
		<-w.Tried()
		check("ac", nil)
		events.Load().Add(pod("b"))
		events.Load().Modify(pod("c"))
		events.Load().Delete(pod("a"))
		check("bc", nil)

		down := errors.New("down")
		failure.Store(&down)
		events.Load().Stop()
		check("bc", down)

		var forbidden error = apierrors.NewForbidden(schema.GroupResource{}, "", errors.New("no role"))
		failure.Store(&forbidden)
		check("", forbidden)

		failure.Store(new(error))
		check("ac", nil)
	})
}
