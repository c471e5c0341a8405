package e2e

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestScheduledBackupRestores restores a claim from a backup that the node has started by itself.
func TestScheduledBackupRestores(t *testing.T) {
	t.Parallel()
	needNode(t)
	// The scheduler creates no repository on the node's own disk.
	device, disk := testenv.LoopDevice(t, 256<<20), t.TempDir()
	disktest.Mkfs(t, "ext4", device)
	disktest.Mount(t, device, disk, "ext4")
	password := filepath.Join(t.TempDir(), "password")
	writeFile(t, password, "correct horse\n")

	n := newNode(t)
	n.flags = configFlags(t)
	n.up()
	n.write("app.yaml", claimAndPod("app", "10Mi", ""))
	n.running("app-" + n.name)
	note := filepath.Join(n.disk("default/app", lifecycle.StateBound).Path, "note")
	writeFile(t, note, "original")

	// Backups run only while the note is intact, so the result does not depend on their number.
	config := n.flags[1]
	writeFile(t, config, read(t, config)+fmt.Sprintf("\nbackups: {repository: %s/edge, passwordFile: %s, schedule: '@every 3s'}\n", disk, password))
	n.holdfast("restart")
	n.eventually("the claim is backed up, and the repository checked", func() error {
		if b := n.report().Backups; b == nil || b.Checked.IsZero() || len(b.Volumes) != 1 || b.Volumes[0].Last.IsZero() {
			return fmt.Errorf("got %+v", b)
		}
		return nil
	})
	n.holdfast("down")

	writeFile(t, note, "a mistake")
	n.holdfast("restore", "--latest", "--claim", "default/app", "--overwrite")
	if got := read(t, note); got != "original" {
		t.Errorf("the restored note is %q", got)
	}
}
