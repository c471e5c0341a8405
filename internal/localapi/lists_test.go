package localapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func testLargeLists(t *testing.T, s *Server) {
	const ns, count = "large-lists", listPageSize + 20
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, ns)
	configMaps := client.CoreV1().ConfigMaps(ns)
	var want []string
	var creates errgroup.Group
	creates.SetLimit(8)
	for i := range count {
		meta := metav1.ObjectMeta{Name: fmt.Sprintf("c%04d", i), Labels: map[string]string{"test": "large"}}
		want = append(want, meta.Name)
		creates.Go(func() error {
			data := map[string]string{"k": strings.Repeat("x", largeListBytes/listPageSize)}
			_, err := configMaps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: meta, Data: data}, metav1.CreateOptions{})
			return err
		})
	}
	if err := creates.Wait(); err != nil {
		t.Fatal(err)
	}

	var lists errgroup.Group
	for range 3 {
		lists.Go(func() error {
			list, err := configMaps.List(t.Context(), metav1.ListOptions{LabelSelector: "test"})
			if err != nil {
				return err
			}
			complete := slices.EqualFunc(list.Items, want, func(c corev1.ConfigMap, name string) bool { return c.Name == name })
			if !complete || list.Continue != "" || list.RemainingItemCount != nil {
				return fmt.Errorf("got %d items and %+v, want all %d in order", len(list.Items), list.ListMeta, count)
			}
			return nil
		})
	}
	if err := lists.Wait(); err != nil {
		t.Error(err)
	}
	limiter := s.api.Load().storages.lists
	testkit.Until(t, "the return of the tokens", func() bool { return len(limiter.ownToken)+len(limiter.sharedToken) == 0 })
}

func TestLargeListsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newListLimiter(nil)
		// wait stands for a request that ends after a duration.
		wait := func(duration time.Duration) (time.Duration, error) {
			ctx, cancel := context.WithTimeout(t.Context(), duration)
			t.Cleanup(cancel)
			began := time.Now()
			err := l.awaitTurn(ctx)
			return time.Since(began), err
		}
		for _, step := range []struct {
			name           string
			duration, want time.Duration
			wantErr        error
		}{
			{"the first", time.Second, 0, nil},
			{"the second, with a slow client", time.Hour, time.Second, nil},
			{"one whose client gives up", time.Second, time.Second, context.DeadlineExceeded},
			{"one behind the slow client", time.Hour, largeListTimeout, nil},
		} {
			if got, err := wait(step.duration); got != step.want || !errors.Is(err, step.wantErr) {
				t.Errorf("%s: got %v after %v, want %v after %v", step.name, err, got, step.wantErr, step.want)
			}
		}
	})
}

func TestSlowClientDelaysNoListOfTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newListLimiter(nil)
		cfg := &genericapiserver.Config{BuildHandlerChainFunc: func(next http.Handler, _ *genericapiserver.Config) http.Handler { return next }}
		(&Server{dialed: newClientConns()}).identifyRequesters(cfg)
		// No request ends before the test does.
		list := cfg.BuildHandlerChainFunc(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { testkit.Must(t, l.awaitTurn(r.Context())) }), cfg)

		ann, controller := &user.DefaultInfo{Name: "ann"}, componentUser{&user.DefaultInfo{Name: "controller"}}
		for i, step := range []struct {
			requester user.Info
			want      time.Duration
		}{{ann, 0}, {controller, 0}, {ann, largeListTimeout}, {controller, largeListTimeout}} {
			began := time.Now()
			list.ServeHTTP(nil, httptest.NewRequestWithContext(request.WithUser(t.Context(), step.requester), http.MethodGet, "/", nil))
			if got := time.Since(began); got != step.want {
				t.Errorf("list %d, of %s, waited %v, want %v", i, step.requester.GetName(), got, step.want)
			}
		}
	})
}
