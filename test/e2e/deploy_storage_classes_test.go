//go:build full

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/cli/provisionercmd"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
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
		return errors.Join(containsAll(fmt.Sprint(n.report().Problems), remedy), containsAll(n.kubectl("events", "--for=pvc/foreign"), remedy))
	})

	t.Log("a claim gets its data back after uninstall and up")
	n.kubectl("exec", "shared-edge-1", "--", "/demo", "write", "/data/note", "still here")
	n.holdfast("uninstall", "--yes")
	n.up()
	n.write("shared.yaml", claims["shared"])
	n.running("shared-edge-1")
	if err := containsAll(n.kubectl("exec", "shared-edge-1", "--", "/demo", "cat", "/data/note"), "still here"); err != nil {
		t.Error(err)
	}
}

// TestDiskSelector previews a selector and then runs a pod on the disk that it matches. The selector
// lists the test's own loop devices, so that it can match no other.
func TestDiskSelector(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	large, small := testenv.LoopDevice(t, 32<<20), testenv.LoopDevice(t, 8<<20)
	selector := fmt.Sprintf("{minSize: 16Mi, paths: [%s, %s]}", large, small)
	n := newNode(t)
	var rows []provisionercmd.DiskRow
	out := n.holdfast("disks", "--selector", selector, "-o", "json")
	if err := json.NewDecoder(strings.NewReader(out[max(0, strings.Index(out, "[")):])).Decode(&rows); err != nil ||
		len(rows) != 1 || rows[0].Device != large || rows[0].State != lifecycle.StateFree {
		t.Fatalf("preview: %v\n%s\nwant only %s, free", err, out, large)
	}

	n.configureDisks(fmt.Sprintf("storageClassMap: {ssd: {deviceSelector: {minSize: , paths: [%s, %s]}}}", large, small))
	n.up()
	n.eventually("an empty key selects no disk", func() error {
		return errors.Join(containsAll(n.holdfast("disks"), "of class ssd has no entry"), containsAll(fmt.Sprint(n.report().Warnings), "minSize", "has no value"))
	})
	n.stopAgent()
	n.configureDisks("storageClassMap: {ssd: {deviceSelector: " + selector + "}}")
	n.up()
	n.kubectlIn(claimAndPod("tenant", "16Mi", "storageClassName: ssd"), "apply", "-f", "-")
	n.running("tenant")
	n.disk(large, lifecycle.StateBound)
	n.kubectl("delete", "pod/tenant", "pvc/tenant")
	row := n.disk(large, lifecycle.StateOffered)
	if !isZero(t, large) {
		t.Error("the disk is offered again with the data of its last claim")
	}
	bootLink, err := os.Readlink(row.Path)
	n.holdfast("uninstall", "--yes")
	if err := errors.Join(err, os.Remove(bootLink)); err != nil {
		t.Error(err)
	}
}
