//go:build full

package e2e

import (
	"bufio"
	"os/exec"
	"path/filepath"
	"strings"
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
		cmd := interruptible(n, args...)
		cmd.Stderr = t.Output()
		testkit.Must(t, cmd.Start())
		n.awaitOutput("kubectl get pod "+pod+" -o json", "deletionTimestamp")
		n.awaitOutput("status db", "it is being stopped")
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

func TestInterruptedRestart(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	for _, signal := range []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM} {
		old := n.report().PID
		cmd := interruptible(n, "restart")
		cmd.Stderr = t.Output()
		stdout, err := cmd.StdoutPipe()
		testkit.Must(t, err)
		testkit.Must(t, cmd.Start())
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			if strings.HasPrefix(lines.Text(), "stopping process") {
				break
			}
		}
		testkit.Must(t, stdout.Close())
		testkit.Must(t, cmd.Process.Signal(signal))

		_ = cmd.Wait() // It fails once it has started the agent, because it cannot show the progress.
		n.awaitOutput("status", "is ready")
		if r := n.report(); !r.Ready || r.PID == old {
			t.Errorf("%v: got process %d, ready %v; want a successor of %d", signal, r.PID, r.Ready, old)
		}
	}
}

// interruptible returns a holdfast command that receives SIGHUP even if the tests run under nohup.
func interruptible(n *node, args ...string) *exec.Cmd {
	return exec.CommandContext(n.t.Context(), "env", append([]string{"--default-signal=HUP", holdfastBin, "--root-dir", n.root}, args...)...)
}
