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
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// shell runs a script in which holdfast acts on this node, and returns its output.
func (n *node) shell(script string) (string, error) {
	n.t.Helper()
	return n.run("", "env", "PATH="+filepath.Dir(holdfastBin)+":"+os.Getenv("PATH"), "HOLDFAST_ROOT_DIR="+n.root, "bash", "-eo", "pipefail", "-c", script)
}

func (n *node) mustShell(script string) string {
	n.t.Helper()
	out, err := n.shell(script)
	if err != nil {
		n.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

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
		"Disaster recovery": func() {
			n.holdfast("uninstall", "--yes")
			if err := errors.Join(os.RemoveAll(n.root), os.Mkdir(n.root, 0o755)); err != nil {
				t.Fatal(err)
			}
		},
	}
	paths := strings.NewReplacer("/mnt/usb", t.TempDir(), "/var/lib/holdfast", n.root, "/srv/trial", trial.root)
	blocks, scripts := regexp.MustCompile("(?ms)^```sh\n(.*?)^```"), 0
	text := read(t, "../../docs/backup/files.md") + read(t, "../../docs/recover/restore.md")
	for section := range strings.SplitSeq(text, "\n## ") {
		title, _, _ := strings.Cut(section, "\n")
		if prepare := before[title]; prepare != nil {
			prepare()
		}
		script := "export XDG_CACHE_HOME=/mnt/usb/cache\n"
		for _, block := range blocks.FindAllStringSubmatch(section, -1) {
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
