//go:build full

package e2e

import (
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestInterruptedStop closes the terminal of the commands that stop an application, while they wait for its pod.
func TestInterruptedStop(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.write("db.yaml", claimOf("db", "50Mi")+server("db", "volumeMounts: [{name: data, mountPath: /data}]",
		"volumes: [{name: data, persistentVolumeClaim: {claimName: db}}]"))
	awaitPod := func() { n.awaitOutput("kubectl get pods -l app=db", "Running") }
	awaitPod()
	backup := filepath.Join(t.TempDir(), "node.tar.zst")
	n.holdfast("backup", "--volumes", backup)

	interrupt := func(args ...string) {
		// A finalizer prevents the stop from ending before the signal.
		pod := n.podsOfApp("db")[0].Name
		n.kubectl("patch", "pod", pod, "--type=merge", "-p", `{"metadata":{"finalizers":["example.com/test"]}}`)
		cmd := exec.CommandContext(t.Context(), holdfastBin, append([]string{"--root-dir", n.root}, args...)...)
		cmd.Stderr = t.Output()
		testkit.Must(t, cmd.Start())
		n.awaitOutput("kubectl get pod "+pod+" -o json", "deletionTimestamp")
		testkit.Must(t, cmd.Process.Signal(syscall.SIGHUP))
		if cmd.Wait() == nil {
			t.Fatalf("%s has succeeded", args[0])
		}
		n.kubectl("patch", "pod", pod, "--type=merge", "-p", `{"metadata":{"finalizers":null}}`)
		n.awaitAbsent("pod/" + pod)
	}

	interrupt("restore", "--application", "db", "--overwrite", backup)
	awaitPod()
	interrupt("stop", "db")
	n.awaitState("db", "Stopped", "")
	n.holdfast("start", "db")
	awaitPod()
}
