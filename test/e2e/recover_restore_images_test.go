//go:build full

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestRestoreRetainsRollbacks restores applications whose tags name images that were rolled back. The images
// were loaded in the OCI format, loaded in Docker's legacy format, and put into the images directory.
func TestRestoreRetainsRollbacks(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo := newRepository(t)
	n := newIsolatedHost(t).startNode(t, repo.settings(""))
	names := []string{"oci", "legacy", "dropped"}
	imageOf := func(name string) string { return "127.0.0.1:9/" + name + ":latest" }
	files := map[string]ociimage.File{"/demo": {Mode: 0o755, Content: readBytes(t, filepath.Join(binDir, "runtime", "demo"))}}
	provide := func(command ...string) {
		for _, name := range names {
			file := filepath.Join(t.TempDir(), name+".tar")
			image := ociimage.Image{Refs: []string{imageOf(name)}, Files: files, Entrypoint: command, Env: []string{"NAME=" + name}}
			writeFile(t, file, string(archiveOf(t, image)))
			switch name {
			case "oci":
				n.holdfast("image", "load", file)
			case "legacy":
				n.mustShell("cd " + t.TempDir() + "; tar -xf " + file + "; tar -c manifest.json blobs | holdfast image load")
			case "dropped":
				n.dropImage("dropped.tar", readBytes(t, file))
			}
		}
	}
	histories := func(n *node) map[string][]control.Revision {
		for _, name := range names {
			n.awaitState(name, "RolledBack", "")
			n.waitForApp(name)
		}
		apps, err := control.NewClient(n.openInstance().ControlSocket()).Applications(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		all := map[string][]control.Revision{}
		for _, app := range apps {
			all[app.Name] = app.History
		}
		return all
	}

	provide("/demo", "serve")
	for _, name := range names {
		n.write(name+".yaml", demoWorkload("Deployment", name, recreate, imageOf(name), "", "", ""))
		n.waitForApp(name)
	}
	n.waitForTrials()
	provide("/demo", "exit", "1")
	want := histories(n)
	verify := func(n *node) {
		n.eventually("the images are imported", func() error {
			if _, err := os.Stat(filepath.Join(n.root, instance.RestoredImages)); err == nil {
				return os.ErrExist
			}
			return containsAll(n.holdfast("image", "ls", "-o", "wide"), "dropped.tar")
		})
		out := n.mustShell("holdfast update 2>&1")
		for _, name := range names {
			n.wantOutput(out, "Skipping the newest "+imageOf(name))
		}
		if diff := cmp.Diff(histories(n), want); diff != "" {
			t.Errorf("histories: got -, want +:\n%s", diff)
		}
		if events := n.kubectl("get", "events"); strings.Contains(events, "PinnedImageLost") {
			t.Errorf("a pod has used its tag:\n%s", events)
		}
	}

	n.holdfast("backup", "--now")
	file := filepath.Join(t.TempDir(), "node.backup")
	_, goodDigest, _ := strings.Cut(want["legacy"][0].Images[0], "@")
	n.wantOutput(n.holdfast("backup", file), goodDigest)
	n.holdfast("down")
	n.startAsPrinted(n.holdfast("restore", file))
	verify(n)
	n.holdfast("uninstall", "--yes")

	other := newIsolatedHost(t).newNode(t)
	restored := other.holdfast(append([]string{"restore"}, repo.flags()...)...)
	other.mustShell("cp -r " + n.root + "/images " + other.root)
	other.startAsPrinted(restored)
	verify(other)
	other.wantOutput(other.holdfast("backup", "--now"), "Backup complete")
}
