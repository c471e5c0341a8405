package objects

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi/kubeapitest"
	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
)

func (w *world) makeService(namespace, name string) {
	w.t.Helper()
	s := &v1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}
	if _, err := w.api.CoreV1().Services(namespace).Create(w.t.Context(), s, metav1.CreateOptions{}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) wantServices(namespace string, want ...string) {
	w.t.Helper()
	list, err := w.store.Services(w.t.Context(), namespace)
	if err != nil {
		w.t.Fatal(err)
	}
	got := make([]string, 0, len(list))
	for _, s := range list {
		got = append(got, s.Namespace+"/"+s.Name)
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		w.t.Errorf("services of %s: %v, want %v", namespace, got, want)
	}
}

func TestServices(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		w.makeService("default", "kubernetes")
		w.makeService("default", "other")
		w.makeService("ns", "db")
		synctest.Wait()
		if n := w.called("list services") + w.called("watch services"); n != 0 {
			t.Errorf("%d requests without a reader", n)
		}
		w.wantServices("ns", "default/kubernetes", "ns/db")
		w.wantServices("default", "default/kubernetes", "default/other")
		w.wantServices("empty", "default/kubernetes")
		synctest.Wait() // the fake has no history, so objects created before the watch starts are missed
		w.makeService("ns", "cache")
		if err := w.api.CoreV1().Services("ns").Delete(t.Context(), "db", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		w.wantServices("ns", "default/kubernetes", "ns/cache")
		if n := w.called("watch services"); n != 1 {
			t.Errorf("%d watches, want 1", n)
		}
	})
}

// While the API server is unavailable, cached services are served. Before the first response, the
// error names the cause. The Store recovers soon after.
func TestServicesServerUnavailable(t *testing.T) {
	away := errors.New("connection refused")
	run(t, func(t *testing.T, w *world) {
		w.fail(away)
		if list, err := w.store.Services(t.Context(), "ns"); err == nil || !strings.Contains(err.Error(), away.Error()) {
			t.Errorf("got %v, %v", list, err)
		}
		w.wantProblems("Services")
		time.Sleep(time.Minute)
		if n := w.called("list services") + w.called("watch services"); n > 30 {
			t.Errorf("%d attempts in a minute", n)
		}
		w.fail(nil)
		w.makeService("ns", "db")
		time.Sleep(20 * time.Second)
		w.wantProblems()
		w.wantServices("ns", "ns/db")
		w.fail(away)
		time.Sleep(time.Hour)
		w.wantServices("ns", "ns/db")
	})
}

// A refused connection is reported immediately and does not delay shutdown.
func TestServicesRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		set, err := kubernetes.NewForConfig(&rest.Config{Host: "127.0.0.1", Dial: func(context.Context, string, string) (net.Conn, error) {
			return nil, syscall.ECONNREFUSED
		}})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		s, began := newServices(slog.New(slog.DiscardHandler)), time.Now()
		s.watch(ctx, kubeapitest.Client(set), listwatch.QuickBackoff)
		if took := time.Since(began); took != time.Minute {
			t.Errorf("the watch ended after %v, want a minute", took)
		}
		if _, err := s.get(t.Context(), "ns"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("got %v, want the refusal", err)
		}
	})
}

func TestServicesTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Client: kubeapitest.Client(fake.NewClientset()), Log: slog.New(slog.DiscardHandler)}) // never run
		began := time.Now()
		if _, err := s.Services(t.Context(), "ns"); !errors.Is(err, errNoServices) {
			t.Errorf("err = %v", err)
		}
		if took := time.Since(began); took != servicesTimeout {
			t.Errorf("gave up after %v", took)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := s.Services(ctx, "ns"); !errors.Is(err, context.Canceled) {
			t.Errorf("err = %v", err)
		}
	})
}
