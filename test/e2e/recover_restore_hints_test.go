//go:build full

package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestRestoreHints runs the commands that a restore prints if it cannot do all that was requested.
func TestRestoreHints(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4", "script")
	repo, files := newRepository(t), t.TempDir()
	n := newIsolatedHost(t).startNode(t, repo.settings(""))
	const annotation = "backup.holdfast.dev/files: consistent"
	n.mustShell("cd " + files + `; mkdir 2026 disk; echo good | tee note 'odd [1]*' 'odd 1' 2026/photo`)
	n.write("vault.yaml", fmt.Sprintf(vault, annotation, files))
	claimNote := filepath.Join(n.disk("default/vault", lifecycle.StateBound).Path, "note")
	writeFile(t, claimNote, "good\n")
	n.readsNote("deployment/vault", "good")
	testkit.Must(t, unix.Mount("tmpfs", files+"/disk", "tmpfs", 0, ""))
	n.holdfast("backup", "--now")
	testkit.Must(t, unix.Unmount(files+"/disk", 0))
	copied := func(out, lead string) string {
		return n.mustShell("cd " + t.TempDir() + "; " + printedCommand(t, out, lead) + " >/dev/null 2>&1; cd DIR; grep -r good")
	}

	n.subtest("a path inside a directory", func(t *testing.T) {
		credentials := filepath.Join(t.TempDir(), "env")
		writeFile(t, credentials, "RESTIC_PACK_SIZE=16\n")
		for path, want := range map[string]string{"odd [1]*": "odd [1]*:good\n", "2026": "photo:good\n"} {
			out, _ := n.try(append([]string{"restore", "--claim", files + "/" + path, "--environment-file", credentials}, repo.flags()...)...)
			if got := copied(out, "To copy it into a new directory: "); got != want {
				t.Errorf("%s: the command has copied %q, want %q", path, got, want)
			}
		}
		n.fails("holdfast restore --latest --claim "+files+"/tyop", "but no "+files+"/tyop in it")
		n.fails("holdfast restore --latest --claim "+files+"/disk/film", "it is another mount")
	})

	n.subtest("a restore is killed while the pods terminate", func(t *testing.T) {
		pod := strings.TrimSpace(n.kubectl("get", "pods", "-l", "app=vault", "-o", "name"))
		n.kubectl("patch", pod, "-p", `{"metadata": {"finalizers": ["example.com/hold"]}}`)
		restore := exec.CommandContext(t.Context(), holdfastBin, "--root-dir", n.root, "restore", "--latest", "--application", "vault", "--overwrite")
		testkit.Must(t, restore.Start())
		n.kubectl("wait", pod, "--for=jsonpath={.metadata.deletionTimestamp}", "--timeout="+waitTimeout.String())
		testkit.Must(t, restore.Process.Kill())
		if restore.Wait() == nil {
			t.Fatal("the restore has ended before the kill")
		}
		n.kubectl("patch", pod, "-p", `{"metadata": {"finalizers": null}}`)
		n.repair(health.RestoreUnfinished, "vault")
		n.readsNote("deployment/vault", "good")
	})

	n.subtest("a claim has another name than in the backup", func(t *testing.T) {
		n.write("renamed.yaml", claimOf("renamed", "10Mi"))
		out, _ := n.try("restore", "--latest", "--claim", "renamed")
		command, _, _ := strings.Cut(printedCommand(t, out, `stop its application and run "`), `"`)
		n.awaitOutput("kubectl get pvc -o name", "renamed")
		n.mustShell(strings.NewReplacer("OLD", "default/vault", "NEW", "default/renamed").Replace(command))
		n.wantOutput(read(t, n.disk("default/renamed", lifecycle.StateBound).Path+"/note"), "good")
	})

	n.subtest("a directory has moved", func(t *testing.T) {
		moved := t.TempDir()
		n.holdfast("stop", "vault")
		n.mustShell("mv " + files + "/* " + moved)
		n.write("vault.yaml", fmt.Sprintf(vault, annotation, moved))
		n.holdfast("start", "vault")
		n.eventually("the pod has the new directory", func() error {
			return containsAll(n.kubectl("get", "pods", "-l", "app=vault", "-o", "yaml"), moved, "phase: Running")
		})
		writeFile(t, claimNote, "bad\n")

		const restore = "holdfast restore --latest --application vault --overwrite"
		n.fails("echo no | script -qec '"+restore+"' /dev/null", "was not confirmed")
		n.wantOutput(read(t, claimNote), "bad")
		first, _, _ := strings.Cut(n.mustShell(restore), "restoring its data")
		n.wantOutput(first, "only a part", moved+" is not in the backup", "former directory "+files)
		n.wantOutput(copied(first, "To copy its files into a new directory: "), "note:good")
		n.readsNote("deployment/vault", "good")

		out, _ := n.try("restore", "--latest", "--claim", moved)
		command, _, _ := strings.Cut(printedCommand(t, out, "was formerly "+files+`, "`), `"`)
		n.mustShell("cd " + t.TempDir() + "; " + command + "; grep good DIR/note")
	})
}
