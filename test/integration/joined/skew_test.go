//go:build full

package joined_test

import (
	"cmp"
	"context"
	"maps"
	"os"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilversion "k8s.io/apimachinery/pkg/util/version"

	"github.com/holdfast-dev/holdfast/internal/version"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

// TestVersionSkew checks that a node reports no newer minor version than its control plane has, and sends no
// field that the control plane lacks. "make test-skew" runs it with each supported version.
func TestVersionSkew(t *testing.T) {
	t.Parallel()
	server := utilversion.MustParseMajorMinor(cmp.Or(os.Getenv("HOLDFAST_KUBERNETES"), version.Kubernetes))
	want := utilversion.MustParseMajorMinor(version.Kubernetes)
	if server.LessThan(want) {
		want = server
	}
	n := joined.Start(t, joined.Config{})
	wantVersion := func() {
		t.Helper()
		node, err := n.Admin.CoreV1().Nodes().Get(t.Context(), n.Name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if got := node.Status.NodeInfo.KubeletVersion; !utilversion.MustParseMajorMinor(got).EqualTo(want) {
			t.Errorf("the node reports %s, want %s", got, want)
		}
	}
	wantVersion()
	n.Run(joined.Pod("web"))
	before := n.Running()

	// The agent starts as after an upgrade of the control plane from another version.
	n.StopAgent()
	stateFile := n.Instance.Path("kubelet", "state", "server-version.json")
	if err := os.WriteFile(stateFile, []byte(`{"serverVersion":"1.33"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	n.StartAgent()
	n.Eventually("the agent stores the version", func(context.Context) (bool, error) {
		stored, err := os.ReadFile(stateFile)
		return strings.Contains(string(stored), server.String()), err
	})
	n.Run(joined.Pod("db"))
	wantVersion()
	after := n.Running()
	delete(after, "default/db/main")
	if !maps.Equal(before, after) {
		t.Errorf("containers %v, before %v", after, before)
	}

	log, err := os.ReadFile(n.LogFileOfAgent())
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(log)) {
		if strings.Contains(line, "unknown field") {
			t.Errorf("the API server has warned the agent: %s", line)
		}
	}
}
