package server

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// A kubelet that has just started is ready before it has inspected every pod. It must not report
// such a container as missing.
func TestRequestBeforeTheFirstInspection(t *testing.T) {
	running := &observed.Status{UID: "u1", Containers: []observed.ContainerStatus{{ID: "c1", Name: "app", State: observed.Running}}}
	broken := errors.New("the runtime is broken")
	for _, tt := range []struct {
		name    string
		inspect func(*observed.Cache)
		code    int
		says    string
	}{
		{"it runs", func(c *observed.Cache) { c.Set("u1", running, nil, time.Now()) }, http.StatusOK, "c1"},
		{"it ran when last known", func(c *observed.Cache) { c.Set("u1", running, broken, time.Now()) }, http.StatusOK, "c1"},
		{"the runtime has nothing", func(c *observed.Cache) { c.UpdateTime(time.Now()) }, http.StatusNotFound, "container not found"},
		{"the inspection fails", func(c *observed.Cache) { c.Set("u1", nil, broken, time.Now()) }, http.StatusInternalServerError, broken.Error()},
		{"the inspection hangs", func(*observed.Cache) {}, http.StatusInternalServerError, `the status of pod "web" is not known`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cache := observed.NewCache()
				s := &Server{cfg: Config{Pods: &fakeNode{pods: []*v1.Pod{podNamed("web", "u1")}}, Statuses: cache}}
				mux := http.NewServeMux()
				mux.HandleFunc("/{namespace}/{pod}/{container}", func(w http.ResponseWriter, r *http.Request) {
					id, _ := s.findRunning(w, r)
					_, _ = w.Write([]byte(id))
				})
				time.AfterFunc(time.Second, func() { tt.inspect(cache) })
				w := httptest.NewRecorder()
				mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/default/web/app", nil))
				if w.Code != tt.code || !strings.Contains(w.Body.String(), tt.says) {
					t.Errorf("got %d %q, want %d %q", w.Code, w.Body, tt.code, tt.says)
				}
			})
		})
	}
}

// A kubelet that has just started serves requests before its sources have listed their pods.
func TestRequestBeforeThePodsAreKnown(t *testing.T) {
	for pod, want := range map[string]int{"web": http.StatusOK, "other": http.StatusNotFound} {
		synctest.Test(t, func(t *testing.T) {
			cache, node, known := observed.NewCache(), &fakeNode{}, make(chan struct{})
			cache.UpdateTime(time.Now())
			s := &Server{cfg: Config{Pods: node, PodsKnown: known, Statuses: cache}}
			mux := http.NewServeMux()
			mux.HandleFunc("/{namespace}/{pod}/{container}", func(w http.ResponseWriter, r *http.Request) { s.find(w, r) })
			w := httptest.NewRecorder()
			var request sync.WaitGroup
			request.Go(func() { mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/default/"+pod+"/app", nil)) })

			synctest.Wait()
			node.pods = []*v1.Pod{podNamed("web", "u1")}
			close(known)
			request.Wait()
			if w.Code != want {
				t.Errorf("%s: got %d %q, want %d", pod, w.Code, w.Body, want)
			}
		})
	}
}
