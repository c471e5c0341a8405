package holdfastcmd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestEndlessRemoteResponse(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		spaces := []byte(strings.Repeat(" ", 1<<20))
		for {
			if _, err := w.Write(spaces); err != nil {
				return
			}
		}
	}))
	defer server.Close()
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	testkit.WriteFile(t, kubeconfig, fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: c,
  clusters: [{name: c, cluster: {server: %q}}], contexts: [{name: c, context: {cluster: c}}]}`, server.URL))

	if _, _, err := invoke(t, "", "status", "--kubeconfig", kubeconfig); err == nil || !strings.Contains(err.Error(), "larger than 64 MiB") {
		t.Errorf("got %v", err)
	}
}

func TestMissingNodeNamesTheKubeconfigFlag(t *testing.T) {
	t.Setenv("KUBECONFIG", "/home/ci/edge")
	for _, command := range [][]string{{"status"}, {"wait"}, {"history", "web"}} {
		_, code, err := invoke(t, "", append(command, "--root-dir", t.TempDir())...)
		if code != exitNotRunning || !strings.Contains(fmt.Sprint(err), "add --kubeconfig /home/ci/edge") {
			t.Errorf("%s: got %d, %v", command, code, err)
		}
	}
}
