//go:build full

package e2e

import (
	"crypto/rand"
	"path/filepath"
	"strings"
	"testing"
)

// TestPastChartsAreArchived rolls back to a chart that is no longer in state/applications.json. It then puts the last
// release back, which must keep the application as it is, and reject a rollback to a revision that it cannot read.
func TestPastChartsAreArchived(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	for _, version := range []string{"one", "two", "three"} {
		var padding strings.Builder
		for padding.Len() < 16<<10 {
			padding.WriteString(rand.Text())
		}
		n.write("site.yaml", n.inlineChart("site", "{apiVersion: v1, kind: ConfigMap, metadata: {name: site}, data: {version: "+version+", padding: x"+padding.String()+"}}"))
		n.holdfast("wait")
	}
	wantVersion := func(want string) {
		n.t.Helper()
		if got := n.kubectl("get", "configmap/site", "-o", "jsonpath={.data.version}"); got != want {
			n.t.Errorf("the chart is at version %s, want %s", got, want)
		}
	}
	if files, _ := filepath.Glob(filepath.Join(n.root, "state", "revisions", "*")); len(files) != 2 {
		t.Errorf("the archive has %q, want the two past charts", files)
	}

	n.stopAgent()
	n.up()
	n.holdfast("rollback", "site", "1")
	n.awaitOutput("history site", "1 (applied)")
	n.eventually("the rollback is applied", func() error {
		return containsAll(n.kubectl("get", "configmap/site", "-o", "jsonpath={.data.version}"), "one")
	})

	n.subtest("the last release", func(t *testing.T) {
		released := releasedBinary(t)
		n.stopAgent()
		n.mustShell(released + " up --detach --node-name edge-1 " + strings.Join(n.flags, " "))
		n.fails(released+" rollback site 2", "revision 2 was never good")
		wantVersion("one")
		n.mustShell(released + " down")
	})
}
