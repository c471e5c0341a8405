package restic

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/holdfast-dev/holdfast/test/fakes/restserver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestFailureOfLastUploads gives restic one connection. It then always has a pack left to queue when the first
// upload fails, and must exit nevertheless.
func TestFailureOfLastUploads(t *testing.T) {
	testenv.Need(t, "root")
	var storage restserver.Server
	var locks atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch request := r.Method + " " + r.URL.Path; {
		case strings.HasPrefix(request, "POST /data/"):
			w.WriteHeader(http.StatusInsufficientStorage)
			return
		case strings.HasPrefix(request, "POST /locks/"):
			locks.Add(1)
		case strings.HasPrefix(request, "DELETE /locks/"):
			locks.Add(-1)
		}
		storage.ServeHTTP(w, r)
	}))
	defer server.Close()

	dir := t.TempDir()
	cfg := Config{Binary: dir + "/restic", Repository: "rest:" + server.URL + "/", PasswordFile: dir + "/password"}
	script := fmt.Appendf(nil, "#!/bin/sh\nexec '%s' -o rest.connections=1 \"$@\"", filepath.Join(testenv.RuntimeDir(t), "restic"))
	testkit.Must(t, os.WriteFile(cfg.Binary, script, 0o700))
	testkit.WriteFile(t, cfg.PasswordFile, "secret")
	client, err := New(cfg)
	testkit.Must(t, err)
	testkit.Must(t, client.Init(t.Context()))

	file, err := os.Open(cfg.PasswordFile)
	testkit.Must(t, err)
	defer file.Close()
	_, err = client.Backup(t.Context(), Backup{Path: "/holdfast/file", File: file, Host: "node", Tags: []string{"a"}})
	if !errors.Is(err, ErrFull) {
		t.Errorf("got %v, want %v", err, ErrFull)
	}
	if got := locks.Load(); got != 0 {
		t.Errorf("restic has left %d locks", got)
	}
}
