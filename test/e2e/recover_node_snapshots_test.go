//go:build full

package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
)

func TestSnapshotsOutliveAnEmptiedStore(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "snapshots")
	n := newIsolatedHost(t).startNode(t, "snapshots: {interval: 1s, retain: 1, dir: "+dir+"}")
	if empty := n.awaitSnapshotOfNow(); empty.Objects != 0 || empty.StoreUID == "" {
		t.Errorf("a new node has %d objects in the store %q, want none", empty.Objects, empty.StoreUID)
	}
	n.kubectl("create", "configmap", "precious")
	n.awaitSnapshotOfNow()
	n.holdfast("down")
	good, _ := nodesnapshot.Newest(n.openInstance())

	n.startAsPrinted(n.holdfast("restore", "--empty"))
	n.kubectl("create", "configmap", "other")
	n.awaitSnapshotOfNow()
	if err := containsAll(n.holdfast("snapshots"), good.Path); err != nil {
		t.Fatal(err)
	}

	n.holdfast("down")
	n.startAsPrinted(n.holdfast("restore", good.Path))
	n.kubectl("get", "configmap", "precious")
	last := n.awaitSnapshotOfNow() // so the configuration still applies
	if err := containsAll(n.holdfast("uninstall", "--yes"), "the snapshots in "+filepath.Dir(last.Path)); err != nil {
		t.Error(err)
	}
}

// TestBackupOfLastRelease checks that a restore brings back the settings too.
func TestBackupOfLastRelease(t *testing.T) {
	t.Parallel()
	released := releasedBinary(t)
	n := newIsolatedHost(t).newNode(t, "disks: {directoryClassMap: {local-path: {aliases: [from-the-backup]}}}")
	file := filepath.Join(t.TempDir(), "node.tar.gz")
	n.mustShell("holdfast() { " + released + ` "$@"; }
		holdfast up --detach --node-name edge-1 ` + strings.Join(n.flags, " ") + `
		holdfast kubectl create configmap precious
		holdfast kubectl delete storageclass from-the-backup
		holdfast backup ` + file + `
		holdfast uninstall --yes`)
	n.startAsPrinted(n.holdfast("restore", file))
	n.kubectl("get", "configmap/precious", "storageclass/from-the-backup")
}
