//go:build full

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCommandsNameAWorkload(t *testing.T) {
	t.Parallel()
	const deployment = `---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[1]s}, spec: {selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: 'holdfast.local/demo:latest', args: [serve]}]}}}}
`
	n := newNode(t)
	n.upWith("")
	n.write("blog.yaml", fmt.Sprintf(deployment, "web")+fmt.Sprintf(deployment, "cache"))
	n.holdfast("wait", "blog")

	n.contains(n.holdfast("logs", "blog/cache", "--since", "1d", "--follow=false"), "cache-")
	n.awaitOutput("top pods blog", "web-", "cache-")
	n.contains(n.holdfast("top", "pods", "blog", "-n", "default"), "web-", "cache-")
	n.contains(n.exits(1, "top", "pods", "blog", "-n", "kube-public"), "not found")
	for _, name := range []string{"cache", "blog/cache", "deployment/cache"} {
		if out := n.holdfast("top", "pods", name); !strings.Contains(out, "cache-") || strings.Contains(out, "web-") {
			t.Errorf("top pods %s: want only the pod of that workload:\n%s", name, out)
		}
	}
	n.awaitOutput("top pods blog --window 1d", "WORKLOAD", "web", "cache")
	if out := n.holdfast("top", "pods", "cache", "--window", "1d"); strings.Contains(out, "web") {
		t.Errorf("want only the history of cache:\n%s", out)
	}
	n.contains(n.exits(1, "top", "pods", "cahce"), "not found")
	n.contains(n.holdfast("__complete", "top", "pods", "blog/"), "blog/cache")
	n.contains(n.exits(1, "stop", "cache"), `part of the application "blog"`)
	n.contains(n.exits(1, "restore", "blog"), "--application")
	n.holdfast("restart", "cache")
	const restarts = "jsonpath={.items[*].status.containerStatuses[0].restartCount}"
	n.prints("1", "get", "pods", "-l", "app=cache", "-o", restarts)
	n.prints("0", "get", "pods", "-l", "app=web", "-o", restarts)
}

func TestBackupList(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.upWith("")
	n.contains(n.exits(1, "backup", "list"), "backups.repository")

	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("a password for this test"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.stopAgent()
	n.upWith(fmt.Sprintf("backups: {repository: %q, passwordFile: %q}\n", t.TempDir(), password))
	n.holdfast("backup", "--now")
	n.contains(n.holdfast("backup", "list"), n.openInstance().ID)
}
