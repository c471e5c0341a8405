//go:build full

package e2e

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// forEachNodeAge runs a parallel subtest for a node that the last release creates, and for one that it
// gives the defaults of 0.1.0, because instance.json has no number. identity is that file, or empty.
func forEachNodeAge(t *testing.T, test func(t *testing.T, identity string)) {
	t.Helper()
	id := make([]byte, 3)
	_, _ = rand.Read(id) // never fails
	for name, identity := range map[string]string{
		"new node": "",
		"old node": fmt.Sprintf(`{"version": 1, "id": "%x", "subnet": "10.99.0.0/24"}`, id),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, identity)
		})
	}
}

// TestUpgrade takes over a running node of the last release, reboots it, and restores that release's backup.
// The upgrade restarts no container, and tokens and volumes keep working throughout.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	forEachNodeAge(t, testUpgrade)
}

func testUpgrade(t *testing.T, identity string) {
	released := releasedBinary(t)
	n := newIsolatedHost(t).newNode(t)
	old := func(args string) {
		t.Helper()
		n.mustShell(released + " " + args)
	}
	if identity != "" {
		writeFile(t, filepath.Join(n.root, instance.IdentityFile), identity)
	}
	old("up --detach --node-name edge-1")
	in := n.openInstance()
	n.instances[in.ID] = in

	n.write("static.yaml", claimAndPod("static", "4Mi", ""))
	n.kubectlIn(claimAndPod("applied", "4Mi", ""), "apply", "-f", "-")
	n.kubectl("create", "secret", "generic", "precious", "--from-literal=key=value")
	ids := map[string]string{}
	for _, pod := range []string{"static-edge-1", "applied"} {
		ids[pod] = n.running(pod).Status.ContainerStatuses[0].ContainerID
		n.putNote(pod, "note of "+pod)
	}
	n.write("file.yaml", statefulApp("file"))
	n.write("chart.yaml", n.inlineChart("chart", statefulApp("chart")))
	applications := func() string { return n.waitForApp("file") + n.waitForApp("chart") }
	before := applications()
	n.kubectl("create", "serviceaccount", "robot")
	token := strings.TrimSpace(n.kubectl("create", "token", "robot", "--duration=24h"))
	file := filepath.Join(t.TempDir(), "node.tar.gz")
	old("backup " + file)
	account := filepath.Join(t.TempDir(), "ci.kubeconfig")
	old("kubeconfig --user ci --namespace default --server " + n.report().API + " --file " + account)

	hasEverything := func() {
		t.Helper()
		for pod := range ids {
			n.wantNote(pod, "note of "+pod)
		}
		n.prints("value", "get", "secret", "precious", "-o", "go-template={{.data.key | base64decode}}")
		n.wantOutput(n.mustShell(whoAmI(n.root, token)), robotUser)
		applications()
		n.eventually("the node has no problem", n.hasNoProblem)
	}

	n.stopAgent()
	n.up()
	hasEverything()
	n.awaitOutput("status --kubeconfig "+account, "status of namespace default", "chart")
	n.startOn("local-path", "later") // by now the new agent has synced the old pods too
	for pod, id := range ids {
		if got := n.running(pod).Status.ContainerStatuses[0]; got.ContainerID != id || got.RestartCount != 0 {
			t.Errorf("pod %s has container %s after %d restarts, want %s", pod, got.ContainerID, got.RestartCount, id)
		}
	}
	if got := applications(); got != before {
		t.Errorf("the applications have the containers %s, want %s", got, before)
	}
	n.kubectl("delete", "pod/later", "pvc/later")

	n.reboot()
	n.up()
	hasEverything()

	n.kubectl("delete", "secret", "precious")
	n.holdfast("down")
	n.startAsPrinted(n.holdfast("restore", file))
	hasEverything()
}
