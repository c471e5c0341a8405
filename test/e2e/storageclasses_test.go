//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestStorageClasses runs claims that were written for another cluster.
func TestStorageClasses(t *testing.T) {
	t.Parallel()
	config := filepath.Join(t.TempDir(), "node.yaml")
	if err := os.WriteFile(config, []byte(`apiVersion: holdfast.dev/v1alpha1
kind: NodeConfiguration
disks:
  directoryClassMap:
    local-path: {aliases: [longhorn], quota: Never}
`), 0o600); err != nil {
		t.Fatal(err)
	}
	n := newNode(t)
	n.flags = []string{"--config", config}
	n.up()

	claims := map[string]string{
		"aliased": claimAndPod("aliased", "1Pi", "storageClassName: longhorn"),
		"shared":  strings.Replace(claimAndPod("shared", "1Pi", ""), "ReadWriteOnce", "ReadWriteMany", 1),
		"readers": strings.Replace(claimAndPod("readers", "1Mi", ""), "ReadWriteOnce", "ReadOnlyMany", 1),
	}
	for name, manifest := range claims {
		n.write(name+".yaml", manifest)
	}
	n.kubectlIn(claimAndPod("foreign", "1Mi", "storageClassName: standard"), "apply", "-f", "-")
	for name := range claims {
		n.running(name + "-edge-1")
	}
	n.eventually("status and an event explain the missing class", func() error {
		const remedy = `add "standard" to disks.directoryClassMap.local-path.aliases`
		return errors.Join(wants(fmt.Sprint(n.report().Problems), remedy), wants(n.kubectl("events", "--for=pvc/foreign"), remedy))
	})

	t.Log("a claim gets its data back after uninstall and up")
	n.kubectl("exec", "shared-edge-1", "--", "/demo", "write", "/data/note", "still here")
	n.holdfast("uninstall", "--yes")
	n.up()
	n.write("shared.yaml", claims["shared"])
	n.running("shared-edge-1")
	if err := wants(n.kubectl("exec", "shared-edge-1", "--", "/demo", "cat", "/data/note"), "still here"); err != nil {
		t.Error(err)
	}
}
