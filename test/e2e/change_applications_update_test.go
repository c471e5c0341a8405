//go:build full

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// TestUpdateBehindRedirect updates an image whose registry redirects to another, which issues tokens.
func TestUpdateBehindRedirect(t *testing.T) {
	t.Parallel()
	n := newPinnedNode(t)
	var downloads atomic.Int32
	moved := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		switch {
		case req.URL.Path == "/token":
			fmt.Fprint(w, `{"token": "anonymous", "access_token": "anonymous"}`)
		case req.Header.Get("Authorization") != "Bearer anonymous":
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+req.Host+`/token",service="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			if req.Method == http.MethodGet && strings.Contains(req.URL.Path, "/manifests/") {
				downloads.Add(1)
			}
			n.registry.ServeHTTP(w, req)
		}
	}))
	defer moved.Close()
	vanity := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		http.Redirect(w, req, moved.URL+req.URL.Path, http.StatusTemporaryRedirect)
	}))
	defer vanity.Close()

	n.publish("1")
	n.upWith(fmt.Sprintf("images: {disableFallback: true, mirrors: [{registry: '*', endpoints: [{url: %q}]}]}\n", vanity.URL))
	n.writeWeb("IfNotPresent", "first")
	n.runs("1")
	n.holdfast("wait", "web")

	n.publish("2")
	n.update(true, 1)
	if n.hasImage("2") {
		t.Error("the dry run has pulled the image")
	}

	downloads.Store(0)
	n.update(false, 1)
	n.runs("2")
	n.update(false, 0)
	if got := downloads.Load(); got != 1 {
		t.Errorf("the manifest was downloaded %d times, want once", got)
	}

	vanity.Close()
	if _, err := n.client().UpdateApplication(t.Context(), "web", control.UpdateOptions{}); err == nil {
		t.Error("an update has succeeded without the registry")
	}
}
