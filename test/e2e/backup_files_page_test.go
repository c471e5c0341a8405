//go:build full

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Sections of docs/recover/restore.md with commands that need scheduled backups.
const (
	// newHostRecipe has four blocks: the old host's stop, a restore from the repository, a restore from a file, and the start.
	newHostRecipe = "A move or a lost host"
	// oneFileRecipe is run by TestDataRecipes.
	oneFileRecipe = "One file"
)

var restorePageBlock = regexp.MustCompile("(?ms)^```sh\n(.*?)^```")

// TestBackupPage runs the commands of docs/backup/files.md and docs/recover/restore.md, in their order.
func TestBackupPage(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "restic")
	host := newIsolatedHost(t)
	n := host.startNode(t, "snapshots: {interval: 1s}")
	trial := newNode(t) // removes the trial if its commands fail
	n.write("storage.yaml", read(t, filepath.Join("..", "..", "examples", "storage.yaml")))
	file := func(claim string) string {
		return filepath.Join(n.disk("default/"+claim, lifecycle.StateBound).Path, "precious")
	}
	wantData := func(claim string) {
		t.Helper()
		if got := read(t, file(claim)); got != "original" {
			t.Fatalf("claim %s has %q", claim, got)
		}
	}
	writeFile(t, file("notes"), "original")
	n.awaitSnapshotOfNow()

	before := map[string]func(){
		"One claim": func() { writeFile(t, file("notes"), "a mistake") },
		newHostRecipe: func() {
			n.holdfast("uninstall", "--yes")
			if err := errors.Join(os.RemoveAll(n.root), os.Mkdir(n.root, 0o755)); err != nil {
				t.Fatal(err)
			}
		},
	}
	paths := strings.NewReplacer("/mnt/usb", t.TempDir(), "/var/lib/holdfast", n.root, "/srv/trial", trial.root)
	scripts := 0
	text := read(t, "../../docs/backup/files.md") + read(t, "../../docs/recover/restore.md")
	for section := range strings.SplitSeq(text, "\n## ") {
		title, _, _ := strings.Cut(section, "\n")
		if title == oneFileRecipe {
			continue
		}
		if prepare := before[title]; prepare != nil {
			prepare()
		}
		blocks := restorePageBlock.FindAllStringSubmatch(section, -1)
		if title == newHostRecipe {
			blocks = blocks[2:] // TestPlannedMove runs the first two.
		}
		script := "export XDG_CACHE_HOME=/mnt/usb/cache\n"
		for _, block := range blocks {
			script += block[1]
			scripts++
		}
		t.Log(title, n.mustShell(paths.Replace(script)))
		wantData("notes")
		if title == "Export and import" {
			wantData("notes-copy")
		}
	}
	if scripts < 7 {
		t.Errorf("found only %d blocks of commands", scripts)
	}
	n.kubectl("wait", "--for=condition=Ready", "pod", "--all", "--timeout="+waitTimeout.String())
}

// TestPlannedMove stops a node on one host, and restores it from the repository on another.
func TestPlannedMove(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	_, section, _ := strings.Cut(read(t, "../../docs/recover/restore.md"), "\n## "+newHostRecipe+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := restorePageBlock.FindAllStringSubmatch(section, -1)
	if len(blocks) != 4 {
		t.Fatalf("found %d blocks of commands, want 4", len(blocks))
	}

	repo := newRepository(t)
	old := newIsolatedHost(t).startNode(t, repo.settings(""))
	old.write("app.yaml", claimAndPod("app", "10Mi", ""))
	note := filepath.Join(old.disk("default/app", lifecycle.StateBound).Path, "note")
	old.running(appPod)
	old.holdfast("down")
	wantNothingSkipped := func(out string) {
		t.Helper()
		if strings.Contains(out, "Skipped") {
			t.Errorf("a backup has skipped something:\n%s", out)
		}
	}
	wantNothingSkipped(old.holdfast("backup", "--now"))

	const image = "127.0.0.1:9/own:1"
	file := filepath.Join(t.TempDir(), "own.tar")
	writeFile(t, file, string(archiveOf(t, ociimage.Image{Refs: []string{image}, Files: map[string]ociimage.File{"/note": {Mode: 0o644}}})))
	old.up()
	old.holdfast("image", "load", file)
	old.holdfast("down")
	old.wantOutput(old.holdfast("backup", "--now"), "only while the node runs: "+image+"\n")
	old.up()

	writeFile(t, note, "the last write\n")
	wantNothingSkipped(old.mustShell(blocks[0][1]))
	old.holdfast("uninstall", "--yes") // Both hosts share a registry of nodes.

	moved := newIsolatedHost(t).newNode(t)
	password := filepath.Join(t.TempDir(), "temporary")
	testkit.Must(t, os.Rename(repo.passwordFile, password))
	credentials := filepath.Join(t.TempDir(), "env")
	writeFile(t, credentials, "RESTIC_PACK_SIZE=16\n")
	paths := strings.NewReplacer("s3:https://s3.example.com/edge-1", repo.dir, "/etc/holdfast/backup-password", password,
		"/etc/holdfast/backup.env", credentials, "/var/lib/holdfast", moved.root)
	out := moved.mustShell(paths.Replace(blocks[1][1] + blocks[3][1]))
	in := moved.openInstance()
	moved.instances[in.ID] = in

	moved.wantOutput(out, "backups.passwordFile is "+password)
	moved.readsNote(appPod, "the last write")
	moved.eventually("the image is loaded", func() error { return containsAll(moved.holdfast("image", "ls"), "127.0.0.1:9/own") })
}
