//go:build full

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// dropImage copies a file into the image archive directory.
func (n *node) dropImage(name string, data []byte) {
	n.t.Helper()
	if err := os.WriteFile(filepath.Join(n.root, "images", name), data, 0o644); err != nil {
		n.t.Fatal(err)
	}
}

// images returns the names of the images on the node.
func (n *node) images() string {
	n.t.Helper()
	return n.ctr("images", "list", "-q")
}

// buildProgram builds a Go package, and returns the files of an image that has the binary at path.
func buildProgram(t *testing.T, pkg, path string) map[string]ociimage.File {
	t.Helper()
	testenv.Need(t, "go")
	binary := filepath.Join(t.TempDir(), "program")
	cmd := exec.CommandContext(t.Context(), "go", "build", "-o", binary, pkg)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return map[string]ociimage.File{path: {Mode: 0o755, Content: readBytes(t, binary)}}
}

// importUDPEcho imports an image that runs an echo server on UDP port 7.
func (n *node) importUDPEcho() (image string) {
	n.t.Helper()
	image = "holdfast.local/udpecho:test"
	n.importImage(ociimage.Image{Refs: []string{image}, Files: buildProgram(n.t, "./udpecho", "/udpecho"), Cmd: []string{"/udpecho"}})
	return image
}

// importCSIPlugin imports the image of the fake CSI driver.
func (n *node) importCSIPlugin() {
	n.t.Helper()
	files := buildProgram(n.t, "../fakes/csidriver/plugin", "/plugin")
	n.importImage(ociimage.Image{Refs: []string{"holdfast.local/csiplugin:test"}, Files: files, Entrypoint: []string{"/plugin"}})
}
