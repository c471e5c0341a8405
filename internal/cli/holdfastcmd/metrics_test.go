package holdfastcmd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMetricsServerByName(t *testing.T) {
	if code := Run(t.Context(), []string{"/metrics-server", "--metric-resolution=15s", "--version"}); code != 0 {
		t.Errorf("exit code %d", code)
	}
}

func TestMetricsStatusExitCodes(t *testing.T) {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"items": [
			{"status": {"name": "good", "state": "OK"}},
			{"status": {"name": "new", "state": "Waiting", "failure": {"reason": "Timeout"}}},
			{"status": {"name": "bad", "state": "Failing", "failure": {"reason": "Timeout"}}}]}`)
	}))
	defer api.Close()
	const config = "clusters: [{name: c, cluster: {server: %q}}]\ncontexts: [{name: c, context: {cluster: c}}]\ncurrent-context: c"
	file := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(file, fmt.Appendf(nil, config, api.URL), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KUBECONFIG", file)
	for args, want := range map[string]int{"": 4, "bad -o json": 4, "good": 0, "new": 0, "unknown": 1} {
		if got := Run(t.Context(), strings.Fields("holdfast metrics status "+args)); got != want {
			t.Errorf("%q: exit code %d, want %d", args, got, want)
		}
	}
}
