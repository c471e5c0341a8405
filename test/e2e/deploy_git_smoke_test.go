package e2e

import (
	"fmt"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/gitserver"
)

// TestCommitIsDeployed has a node follow a git repository through two commits.
func TestCommitIsDeployed(t *testing.T) {
	t.Parallel()
	needNode(t)
	s := gitserver.Start(t)
	commit := func(release string) {
		web := demoWorkload("Deployment", "web", "", demoImage, "serve", "env: [{name: RELEASE, value: "+release+"}]", "")
		s.Commit(release, map[string]string{"web.yaml": web})
	}

	commit("release-1")
	n := newNode(t)
	n.flags = configFlags(t, fmt.Sprintf("manifestRepository: {url: %q, tokenFile: %s, caFile: %s, interval: 2s}", s.URL, s.TokenFile, s.CAFile))
	n.up()
	n.waitForApp("web", "release-1")

	commit("release-2")
	n.waitForApp("web", "release-2")
}
