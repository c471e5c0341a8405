//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// crunScript runs crun. It hides a cgroup v2 hierarchy that is mounted beside v1, which crun rejects.
const crunScript = `#!/bin/sh
[ -d /sys/fs/cgroup/unified ] || exec crun "$@"
exec unshare --mount sh -c 'umount /sys/fs/cgroup/unified && exec crun "$@"' sh "$@"
`

// TestCrunAsDefault switches the default handler to crun and back, under running pods.
func TestCrunAsDefault(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "crun")
	n := newNode(t)
	dir := t.TempDir()
	config, crun := filepath.Join(dir, "node.yaml"), filepath.Join(dir, "crun")
	if err := os.WriteFile(crun, []byte(crunScript), 0o755); err != nil {
		t.Fatal(err)
	}
	setDefault := func(isDefault bool) {
		text := fmt.Sprintf("{apiVersion: holdfast.dev/v1alpha1, kind: NodeConfiguration, runtimeHandlers: [{name: crun, binary: %s, default: %t}]}", crun, isDefault)
		if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	before := map[string]string{}
	add := func(pod string, wantInCrun int) {
		n.write(pod+".yaml", servePod(pod))
		before[pod] = containers(n.running(pod + "-edge-1"))
		inCrun, _ := filepath.Glob(n.openInstance().Run("runc-crun", "k8s.io", "[0-9a-f]*"))
		if len(inCrun) != wantInCrun {
			t.Errorf("with the pod %s, crun has %d containers, want %d", pod, len(inCrun), wantInCrun)
		}
	}
	setDefault(false)
	n.flags = []string{"--config", config}
	n.up()
	add("first", 0)
	setDefault(true)
	n.holdfast("restart")
	add("second", 2) // with pause
	if n.shim("first") != n.shim("second") {
		t.Error("the pod of crun does not share a shim")
	}
	setDefault(false)
	n.holdfast("restart")
	add("third", 2)

	for pod, want := range before {
		if got := containers(n.running(pod + "-edge-1")); got != want {
			t.Errorf("%s restarted:\n%swant\n%s", pod, got, want)
		}
		n.kubectl("exec", pod+"-edge-1", "--", "/demo", "echo")
	}
	kill(t, n.shim("second"))
	for pod, old := range before {
		n.eventually(pod+" starts again after its shim was killed", func() error {
			if got := containers(n.running(pod + "-edge-1")); got == old {
				return errors.New(got)
			}
			return nil
		})
	}
}
