//go:build full

package e2e

import (
	"fmt"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestBackupCosts checks what a backup and a restore cost beyond the data itself.
func TestBackupCosts(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo, library := newRepository(t), t.TempDir()
	disktest.Tmpfs(t, library)
	n := newIsolatedHost(t).startNode(t, repo.settings("appendOnly: true"))
	deploy := func(mode string) {
		n.write("vault.yaml", fmt.Sprintf(vault, "backup.holdfast.dev/files: "+mode, library))
		n.eventually("the pod has the annotation", func() error {
			return containsAll(n.kubectl("get", "pods", "-l", "app=vault", "-o", "yaml"), "files: "+mode, "phase: Running")
		})
	}
	deploy("consistent")
	data := n.disk("default/vault", lifecycle.StateBound).Path
	n.mustShell("head -c 40M /dev/zero >" + library + "/film")
	n.mustShell("for i in $(seq 32); do echo $i | dd of=" + data + "/sparse bs=256K seek=$i status=none; done")

	n.subtest("a volume that is read whole is reported", func(*testing.T) {
		n.holdfast("backup", "--now")
		n.wantBackupProblems(health.BackupNotIncremental)
		status, _ := n.try("status")
		n.wantOutput(status, library, "40MiB", "live")

		deploy("live")
		n.holdfast("backup", "--now")
		n.wantBackupProblems()
	})
	n.subtest("small holes are restored", func(t *testing.T) {
		describe := "cd " + data + "; sha256sum sparse; stat -c %y sparse; du -m sparse"
		want := n.mustShell(describe)
		n.mustShell("rm " + data + "/sparse")
		n.holdfast("restore", "--latest", "--claim", "vault", "--overwrite")
		if got := n.mustShell(describe); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	})
}
