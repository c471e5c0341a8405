package e2e

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/fakes/imageregistry"
	"github.com/holdfast-dev/holdfast/test/harness/hostimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// busyboxImage is the name of the image with a shell: Debian's static busybox.
const busyboxImage = "holdfast.local/busybox:test"

// importBusybox imports the busybox image into the node.
func (n *node) importBusybox() {
	n.t.Helper()
	testenv.Need(n.t, "/bin/busybox")
	program, err := os.ReadFile("/bin/busybox")
	if err != nil {
		n.t.Fatal(err)
	}
	files := map[string]ociimage.File{"/tmp": {Mode: os.ModeDir | 0o777}}
	for _, name := range []string{"busybox", "sh", "cat", "wget", "id", "sleep", "nslookup", "hostname", "ls", "touch", "tar", "stty", "ps", "nc", "chroot", "kill", "test", "wc", "mkdir", "true"} {
		files["/bin/"+name] = ociimage.File{Mode: 0o755, Content: program}
	}
	n.importImage(ociimage.Image{
		Refs: []string{busyboxImage}, Files: files, Cmd: []string{"/bin/sh"}, Env: []string{"PATH=/bin"},
	})
	// On a nearly full disk, the image would be garbage collected before a pod refers to it.
	n.ctr("images", "label", busyboxImage, "io.cri-containerd.pinned=pinned")
}

// importImage builds an image and imports it into the node's runtime.
func (n *node) importImage(img ociimage.Image) {
	n.t.Helper()
	archive := filepath.Join(n.t.TempDir(), "image.tar")
	if err := os.WriteFile(archive, archiveOf(n.t, img), 0o644); err != nil {
		n.t.Fatal(err)
	}
	n.ctr("images", "import", archive)
}

func archiveOf(t *testing.T, img ociimage.Image) []byte {
	t.Helper()
	var buf bytes.Buffer
	if _, err := ociimage.Build(&buf, img); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

// demoArchive returns an archive of the demo image under another name.
func demoArchive(t *testing.T, refs ...string) []byte {
	t.Helper()
	program, err := os.ReadFile(filepath.Join(binDir, "runtime", "demo"))
	if err != nil {
		t.Fatal(err)
	}
	return archiveOf(t, ociimage.Image{
		Refs: refs, Files: map[string]ociimage.File{"/demo": {Mode: 0o755, Content: program}}, Entrypoint: []string{"/demo"}, Cmd: []string{"serve"},
	})
}

// programFiles returns the files of an image with programs of the host; see [hostimage.ProgramFiles].
func programFiles(t *testing.T, programs map[string]string) map[string]ociimage.File {
	t.Helper()
	return hostimage.ProgramFiles(t, programs)
}

// pushes returns the requests that push an archive's image to a registry.
func pushes(t *testing.T, repo, tag string, archive []byte) []*http.Request {
	t.Helper()
	return imageregistry.Uploads(t, repo, tag, archive)
}

const demoImage = "holdfast.local/demo:latest"
