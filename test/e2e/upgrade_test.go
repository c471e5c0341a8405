//go:build full

package e2e

import (
	"os"
	"path/filepath"
	"testing"
)

// forEachRelease runs a parallel subtest with the binary of each earlier release.
func forEachRelease(t *testing.T, test func(t *testing.T, binary string), versions ...string) {
	t.Helper()
	for _, version := range versions {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			binary := mustAbs(filepath.Join(binDir, "tools", version, "holdfast"))
			if _, err := os.Stat(binary); err != nil {
				t.Fatalf(`%v (run "make bin/tools/%s")`, err, version)
			}
			test(t, binary)
		})
	}
}

// TestUpgrade takes over a running node of each earlier release, and restores that release's backup.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	forEachRelease(t, testUpgrade, "v0.1.0", "v0.2.0", "v0.3.0", "v0.4.0", "v0.5.0", "v0.6.0", "v0.7.0", "v0.8.0", "v0.9.0", "v0.10.0")
}

func testUpgrade(t *testing.T, released string) {
	n := newIsolatedHost(t).newNode(t)
	old := func(args string) {
		t.Helper()
		n.mustShell(released + " " + args)
	}
	old("up --detach --node-name edge-1")
	in := n.openInstance()
	n.instances[in.ID] = in

	n.write("static.yaml", claimAndPod("static", "4Mi", ""))
	n.kubectlIn(claimAndPod("applied", "4Mi", ""), "apply", "-f", "-")
	n.kubectl("create", "secret", "generic", "precious", "--from-literal=key=value")
	containers := map[string]string{}
	for _, pod := range []string{"static-edge-1", "applied"} {
		containers[pod] = n.running(pod).Status.ContainerStatuses[0].ContainerID
		n.putNote(pod, "note of "+pod)
	}
	file := filepath.Join(t.TempDir(), "node.tar.gz")
	old("backup " + file)

	hasEverything := func() {
		t.Helper()
		for pod := range containers {
			n.wantNote(pod, "note of "+pod)
		}
		n.prints("value", "get", "secret", "precious", "-o", "go-template={{.data.key | base64decode}}")
		n.eventually("the node has no problem", n.hasNoProblem)
	}

	n.stopAgent()
	n.up()
	hasEverything()
	n.startOn("local-path", "later") // by now the new agent has synced the old pods too
	for pod, id := range containers {
		if got := n.running(pod).Status.ContainerStatuses[0]; got.ContainerID != id || got.RestartCount != 0 {
			t.Errorf("pod %s has container %s after %d restarts, want %s", pod, got.ContainerID, got.RestartCount, id)
		}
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
