//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/test/harness/leaks"
)

// TestShimIsKilled checks that exactly the pods of a killed shim restart, with and without sharing.
func TestShimIsKilled(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.up()
	before := map[string]string{}
	add := func(pods ...string) {
		for _, pod := range pods {
			n.write(pod+".yaml", servePod(pod))
		}
		for _, pod := range pods {
			before[pod] = containers(n.running(pod + "-edge-1"))
		}
	}
	restarts := func(pods ...string) {
		for _, pod := range pods {
			n.eventually(pod+" starts again", func() error {
				if got := containers(n.pod(pod + "-edge-1")); got == before[pod] {
					return errors.New(got)
				}
				return nil
			})
			n.running(pod + "-edge-1")
			delete(before, pod)
		}
		for pod, want := range before {
			if got := containers(n.running(pod + "-edge-1")); got != want {
				t.Errorf("%s restarted:\n%swant\n%s", pod, got, want)
			}
		}
	}
	add("shared-1", "shared-2")

	config := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(config, []byte("apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\npodsPerShim: 1\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	kill(t, n.report().PID)
	n.flags = []string{"--config", config}
	n.up()
	add("alone-1", "alone-2")

	kill(t, n.shim("alone-1"))
	restarts("alone-1")
	kill(t, n.shim("shared-1"))
	restarts("shared-1", "shared-2")
}

// TestDownWithHungShim checks that down succeeds, and that every container gets SIGTERM, whether
// or not its shim responds.
func TestDownWithHungShim(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.importBusybox()
	out := t.TempDir()
	add := func(pod string, sharePIDs bool) {
		n.write(pod+".yaml", fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %[1]s}
spec:
  shareProcessNamespace: %[4]t
  containers:
    - name: main
      image: %[2]s
      command: [sh, -c, 'trap "sleep 1; touch /out/%[1]s.stopped; exit 0" TERM; touch /out/%[1]s.began; while :; do sleep 0.1; done']
      volumeMounts: [{name: out, mountPath: /out}]
  volumes: [{name: out, hostPath: {path: %[3]s}}]
`, pod, busyboxImage, out, sharePIDs))
		n.running(pod + "-edge-1")
		n.eventually("the trap is set", func() error {
			_, err := os.Stat(filepath.Join(out, pod+".began"))
			return err
		})
	}
	add("stuck-1", false)
	add("stuck-2", true)
	if err := syscall.Kill(n.shim("stuck-1"), syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	add("healthy", false)

	if err := containsAll(n.holdfast("down"), "a shim is not responding"); err != nil {
		t.Error(err)
	}
	for _, pod := range []string{"stuck-1", "stuck-2", "healthy"} {
		if _, err := os.Stat(filepath.Join(out, pod+".stopped")); err != nil {
			t.Errorf("%s was not stopped gracefully: %v", pod, err)
		}
	}
	n.up()
	n.running("stuck-1-edge-1")
}

// shim returns the PID of the shim of a static pod that has one sandbox.
func (n *node) shim(pod string) int {
	n.t.Helper()
	in, err := instance.Open(n.root)
	if err != nil {
		n.t.Fatal(err)
	}
	out, err := run(n.t, "", ctrBin, "--address", in.Run("containerd.sock"), "--namespace", "k8s.io", "containers", "list",
		"-q", `labels."io.kubernetes.pod.name"==`+pod+"-"+n.name+`,labels."io.cri-containerd.kind"==sandbox`)
	pid := leaks.Shim(in, regexp.MustCompile(`[0-9a-f]{64}`).FindString(out)) // ctr also prints warnings
	if err != nil || pid == 0 {
		n.t.Fatalf("pod %s has no shim: %v: %s", pod, err, out)
	}
	return pid
}
