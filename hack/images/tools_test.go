package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestMissingTool builds the provisioner's image from a tree in which dd is installed, but not by
// one of the expected packages, as on Ubuntu 26.04.
func TestMissingTool(t *testing.T) {
	testenv.Need(t, "dpkg-query")
	root := t.TempDir()
	write := func(name, text string) { testkit.WriteFile(t, filepath.Join(root, name), text) }
	var status strings.Builder
	for _, name := range diskPackages {
		status.WriteString("Package: " + name + "\nStatus: install ok installed\nVersion: 1\nArchitecture: all\nMaintainer: test\nDescription: test\n\n")
		write("var/lib/dpkg/info/"+name+".list", "/.\n")
	}
	write("var/lib/dpkg/status", status.String())
	write("etc/os-release", "ID=ubuntu\n")
	write("holdfast-provisioner", "")
	for _, tool := range diskTools {
		write("usr/bin/"+tool, "")
	}
	testkit.Must(t, os.Symlink("usr/bin", filepath.Join(root, "bin")))
	testkit.Must(t, os.Symlink("usr/bin", filepath.Join(root, "sbin")))

	archive := filepath.Join(t.TempDir(), "image.tar")
	build := func(packaged []string) error {
		write("var/lib/dpkg/info/coreutils.list", "/usr/bin/"+strings.Join(packaged, "\n/usr/bin/")+"\n")
		return recipes[0].build(t.Context(), []source{{"amd64", root, root}}, []string{"holdfast.local/provisioner:test"}, archive)
	}

	err := build(slices.DeleteFunc(slices.Clone(diskTools), func(tool string) bool { return tool == "dd" }))
	if err == nil || !strings.Contains(err.Error(), "would have no dd, because") {
		t.Errorf("without dd: got error %v, want one that names only dd", err)
	}
	if _, err := os.Stat(archive); err == nil {
		t.Error("an image without dd was written")
	}
	if err := build(diskTools); err != nil {
		t.Errorf("with all tools: %v", err)
	}
}
