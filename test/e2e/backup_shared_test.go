//go:build full

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// hostPathClaim returns a claim on a directory of the host, and a pod of the same name that uses it.
func hostPathClaim(name, dir string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: PersistentVolume
metadata: {name: %[1]s}
spec:
  capacity: {storage: 8Mi}
  accessModes: [ReadWriteOnce]
  storageClassName: by-hand
  hostPath: {path: %[2]s}
---
`, name, dir) + claimAndPod(name, "8Mi", "storageClassName: by-hand, volumeName: "+name)
}

// hostPathPod returns a pod that has a directory of the host at /data.
func hostPathPod(name, dir string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, hostPath: {path: %s}}]
  containers: [{name: app, image: "holdfast.local/demo:latest", args: [serve], volumeMounts: [{name: data, mountPath: /data}]}]
`, name, dir)
}

// TestSharedDirectories tests what only real pods show: who uses a directory, and where a copy writes.
func TestSharedDirectories(t *testing.T) {
	t.Parallel()
	srv := t.TempDir()
	host := newIsolatedHost(t)
	n := host.startNode(t)
	n.kubectlIn(hostPathClaim("files", srv), "create", "-f", "-")
	n.kubectlIn(hostPathPod("tool", srv), "create", "-f", "-")
	n.running("files")
	n.running("tool")
	n.demo("files", "write", "/data/note", "monday")

	file := filepath.Join(t.TempDir(), "node.tar.zst")
	if out := n.mustShell("holdfast backup --volumes - | cat >" + file); !strings.Contains(out, "frozen until it is read: files, tool") {
		t.Errorf("the backup does not freeze both pods:\n%s", out)
	}
	n.demo("files", "write", "/data/note", "friday")

	copied := host.newNode(t)
	copied.startAsPrinted(copied.mustShell("cat " + file + " | holdfast restore --new-identity -"))
	copied.readsNote("files", "monday")
	copied.demo("files", "write", "/data/note", "trial")
	copied.readsNote("tool", "friday")
	if out, err := copied.tryKubectl("", "exec", "tool", "--", "/demo", "write", "/data/note", "trial"); err == nil {
		t.Errorf("a pod of the copy writes to the host: %s", out)
	}
	n.readsNote("files", "friday")

	n.kubectl("delete", "pod", "files")
	n.fails("holdfast restore --claim files --overwrite "+file, "in use by pod")
	n.kubectl("delete", "pod", "tool")
	undoReplacement(n, "files", file, filepath.Join(srv, "note"))
}

func TestUndoOfRestoredDirectoryVolume(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	n.createClaim("db", "")
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "note"), "monday\n")
	n.mustShell("tar -cC " + dir + " . | holdfast volume import db")
	file := filepath.Join(t.TempDir(), "node.tar.zst")
	n.holdfast("backup", "--claim", "db", file)
	note := filepath.Join(n.disk("default/db", lifecycle.StateBound).Path, "note")
	writeFile(t, note, "friday\n")
	undoReplacement(n, "db", file, note)
}

// undoReplacement restores a claim, and then runs the command that the restore has printed for an undo.
func undoReplacement(n *node, claim, backup, note string) {
	n.t.Helper()
	wantNote := func(step, want string) {
		n.t.Helper()
		if got, err := os.ReadFile(note); string(got) != want+"\n" {
			n.t.Fatalf("after the %s: got %q, %v; want %q", step, got, err, want)
		}
	}
	n.holdfast("restore", "--claim", claim, "--overwrite", "--dry-run", backup)
	wantNote("dry run", "friday")
	out := n.holdfast("restore", "--claim", claim, "--overwrite", backup)
	wantNote("restore", "monday")
	n.mustShell(printedCommand(n.t, out, "To undo this, run: "))
	wantNote("undo", "friday")
}
