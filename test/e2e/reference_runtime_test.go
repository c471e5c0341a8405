//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/faults/hang"
)

// TestRuntimeFailures covers the ways in which the runtime can fail under a running agent.
func TestRuntimeFailures(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	programs := n.linkRuntime()
	n.up()
	in, err := instance.Open(n.root)
	if err != nil {
		t.Fatal(err)
	}
	n.write("web.yaml", servePod("web"))
	before := containers(n.running("web-edge-1"))
	same := func(t *testing.T) {
		t.Helper()
		n.eventually("exec works", func() error {
			out, err := n.tryKubectl("", "exec", "web-edge-1", "--", "/demo", "echo", "here I am")
			return errors.Join(err, containsAll(out, "here I am"))
		})
		n.eventually("the node reports no problems", func() error {
			out, err := n.try("status")
			if err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
		if got := containers(n.running("web-edge-1")); got != before {
			t.Errorf("containers changed:\n%swant\n%s", got, before)
		}
	}

	step(t, "containerd is killed", func(t *testing.T) {
		n.t = t
		old := n.containerd()
		kill(t, old)
		n.eventually("containerd is replaced", func() error {
			if pids := pidsOf(t, filepath.Join(n.root, "containerd", "config.toml")); len(pids) != 1 || pids[0] == old {
				return fmt.Errorf("processes %v", pids)
			}
			return nil
		})
		same(t)
	})

	step(t, "containerd hangs for a while", func(t *testing.T) {
		n.t = t
		pid := n.containerd()
		hang.Process(t, pid)
		n.eventually("the node reports the hang", func() error {
			out, err := n.try("status")
			if err == nil {
				return errors.New("status exits 0")
			}
			return containsAll(out, "containerd", "failing", "not responding since")
		})
		if err := syscall.Kill(pid, syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		same(t)
		if got := n.containerd(); got != pid {
			t.Errorf("containerd is process %d, want still %d", got, pid)
		}
	})

	step(t, "the agent starts while containerd hangs", func(t *testing.T) {
		n.t = t
		kill(t, n.report().PID)
		hang.Process(t, n.containerd())
		n.up()
		same(t)
	})

	step(t, "containerd cannot start", func(t *testing.T) {
		n.t = t
		containerd := filepath.Join(programs, "containerd")
		good, err := os.Readlink(containerd)
		if err != nil {
			t.Fatal(err)
		}
		bad := []byte("#!/bin/sh\necho this program is broken >&2\nexit 1\n")
		if err := errors.Join(os.Remove(containerd), os.WriteFile(containerd, bad, 0o755)); err != nil {
			t.Fatal(err)
		}
		kill(t, n.containerd())
		n.eventually("the node reports the cause", func() error {
			out, _ := n.try("status")
			return containsAll(out, "failing", "this program is broken")
		})
		if err := errors.Join(os.Remove(containerd), os.Symlink(good, containerd)); err != nil {
			t.Fatal(err)
		}
		same(t)
	})

	step(t, "runc is missing", func(t *testing.T) {
		n.t = t
		runc := filepath.Join(programs, "runc")
		if err := os.Rename(runc, runc+"-away"); err != nil {
			t.Fatal(err)
		}
		n.write("late.yaml", servePod("late"))
		n.eventually("the event gives the cause", func() error {
			return containsAll(n.kubectl("get", "events"), "FailedCreatePodSandBox", filepath.Join(programs, "runc"))
		})
		if err := os.Rename(runc+"-away", runc); err != nil {
			t.Fatal(err)
		}
		n.running("late-edge-1")
		same(t)
	})

	note := filepath.Join(t.TempDir(), "note")
	step(t, "down with everything dead but the containers", func(t *testing.T) {
		n.t = t
		n.importBusybox()
		n.write("polite.yaml", fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: polite}
spec:
  terminationGracePeriodSeconds: 60
  containers:
    - name: main
      image: %s
      command: [sh, -c, 'trap "sleep 2; touch /out/note; exit 0" TERM; touch /out/began; while :; do sleep 0.1; done']
      volumeMounts: [{name: out, mountPath: /out}]
  volumes: [{name: out, hostPath: {path: %s}}]
`, busyboxImage, filepath.Dir(note)))
		n.running("polite-edge-1")
		n.eventually("the trap is set", func() error {
			_, err := os.Stat(filepath.Join(filepath.Dir(note), "began"))
			return err
		})
		kill(t, n.report().PID)
		kill(t, n.containerd())
		if out := n.holdfast("down"); strings.Contains(out, "grpc") {
			t.Errorf("the output contains library diagnostics:\n%s", out)
		}
		if _, err := os.Stat(note); err != nil {
			t.Errorf("the container was not stopped gracefully: %v", err)
		}
		if left := processes(t, in.ID); len(left) != 0 {
			t.Errorf("still running: %v", left)
		}
	})

	step(t, "down with containerd gone for good", func(t *testing.T) {
		n.t = t
		began := filepath.Join(filepath.Dir(note), "began")
		for _, file := range []string{note, began} {
			if err := os.Remove(file); err != nil {
				t.Fatal(err)
			}
		}
		n.up()
		n.eventually("the trap is set", func() error { // the API may still report the previous container
			_, err := os.Stat(began)
			return err
		})
		kill(t, n.report().PID)
		kill(t, n.containerd())
		if err := os.Remove(filepath.Join(programs, "containerd")); err != nil {
			t.Fatal(err)
		}
		if err := containsAll(n.holdfast("down"), "cannot start containerd", "lacks containerd"); err != nil {
			t.Error(err)
		}
		if _, err := os.Stat(note); err != nil {
			t.Errorf("the container was not stopped gracefully: %v", err)
		}
		if left := processes(t, in.ID); len(left) != 0 {
			t.Errorf("still running: %v", left)
		}
	})
	n.t = t
}
