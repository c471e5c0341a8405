//go:build full

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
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
