package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func requestTo(t *testing.T, handler http.HandlerFunc) request {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return request{Scheme: "http", Host: server.Listener.Addr().String(), Path: "/r", Timeout: time.Hour, StallTimeout: time.Hour}
}

func TestSilentServer(t *testing.T) {
	req := requestTo(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	req.StallTimeout = time.Millisecond
	if _, err := fetchInTime(t.Context(), req); err == nil || !strings.Contains(err.Error(), "has sent nothing") {
		t.Errorf("got %v, want a stall", err)
	}
}

func TestResponseIsProgress(t *testing.T) {
	req := requestTo(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/x-git-upload-pack-advertisement")
		_, _ = io.WriteString(w, "00")
	})
	calls := 0
	if _, err := fetch(t.Context(), req, func() { calls++ }); err == nil || calls == 0 {
		t.Errorf("got %v after %d calls, want progress and then an error", err, calls)
	}
}

func TestRetryAfter(t *testing.T) {
	req := requestTo(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "600")
		w.WriteHeader(http.StatusTooManyRequests)
	})
	if res, err := fetchInTime(t.Context(), req); err == nil || res.RetryAfter != "600" {
		t.Errorf("got %+v, %v", res, err)
	}
}
