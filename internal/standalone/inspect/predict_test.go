package inspect

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestResponseCache(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/busy" {
			w.WriteHeader(http.StatusTooManyRequests)
		}
		fmt.Fprint(w, requests.Add(1))
	}))
	defer server.Close()
	client := &http.Client{Transport: &responseCache{next: server.Client().Transport}}

	for _, step := range []struct{ method, path, want string }{
		{http.MethodGet, "/pods", "200 1"},
		{http.MethodGet, "/pods", "200 1"},
		{http.MethodGet, "/pods?limit=1", "200 2"},
		{http.MethodPost, "/pods", "200 3"},
		{http.MethodPost, "/pods", "200 4"},
		{http.MethodGet, "/busy", "429 5"},
		{http.MethodGet, "/busy", "429 6"},
	} {
		request, err := http.NewRequest(step.method, server.URL+step.path, nil)
		testkit.Must(t, err)
		response, err := client.Do(request)
		testkit.Must(t, err)
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		testkit.Must(t, err)
		if got := fmt.Sprintf("%d %s", response.StatusCode, body); got != step.want {
			t.Errorf("%s %s: got %q, want %q", step.method, step.path, got, step.want)
		}
	}
}
