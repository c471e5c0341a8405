//go:build full

package e2e

import (
	"bytes"
	"fmt"
	"io/fs"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// A reader types the commands of a page of the manual, on a host that has the image myapp:1 in Docker.
type reader struct {
	*node
	home  string // stands for /root, and for the directories of other programs
	paths *strings.Replacer
}

func newReader(t *testing.T) reader {
	testenv.Need(t, "busybox", "curl")
	n, home := newIsolatedHost(t).startNode(t), t.TempDir()
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]ociimage.File{
		"/bin/busybox":    {Mode: 0o755, Content: []byte(read(t, busybox))},
		"/www/index.html": {Mode: 0o644, Content: []byte("my application")},
	}
	for _, name := range []string{"sh", "cat", "rm"} {
		files["/bin/"+name] = ociimage.File{Mode: fs.ModeSymlink | 0o777, Content: []byte("busybox")}
	}
	var archive bytes.Buffer
	_, err = ociimage.Build(&archive, ociimage.Image{
		Refs:       []string{"docker.io/library/myapp:1"},
		Files:      files,
		Env:        []string{"PATH=/bin"},
		Entrypoint: []string{"sh", "-c", "trap exit TERM; busybox httpd -f -p 8080 -h /www & wait"},
	})
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, home+"/image.tar", archive.String())
	return reader{n, home, strings.NewReplacer(
		"docker save myapp:1", "cat "+home+"/image.tar", "/var/lib/holdfast", n.root, "/root", home, "/var/lib", home,
	)}
}

// blocks returns the shell blocks of a page.
func (r reader) blocks(page string) (scripts []string) {
	for _, match := range regexp.MustCompile("(?ms)^```sh\n(.*?)^```").FindAllStringSubmatch(read(r.t, "../../docs/"+page), -1) {
		script := r.paths.Replace(match[1])
		if strings.HasPrefix(script, "holdfast status | grep") { // status fails while it has the problem that the reader looks for
			script = "set +o pipefail\n" + script
		}
		scripts = append(scripts, "cd "+r.home+"\n"+script)
	}
	return scripts
}

// follow runs blocks in order. As a reader would, it repeats one that is too early.
func (r reader) follow(blocks []string) (output string) {
	for _, script := range blocks {
		r.eventually("these commands succeed: "+script, func() error {
			out, err := r.shell(script)
			if err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			output += out
			return nil
		})
	}
	return output
}

func TestGettingStarted(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	out := r.follow(r.blocks("install/getting-started.md"))
	if err := containsAll(out, "my application", "keep a copy of each: docker.io/library/myapp:1\n", "rolled back", "precious", "deleted"); err != nil {
		t.Error(err)
	}
}

func TestFromCompose(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	tutorial := r.blocks("install/getting-started.md")
	loadImage := tutorial[0]
	writeManifest := strings.Replace(tutorial[1], r.root+"/manifests/myapp.yaml", "myapp.yaml", 1)
	writeTree(t, r.home, map[string]string{"docker/volumes/myapp_data/_data/note": "moved\n"})
	r.follow([]string{loadImage, writeManifest})
	r.follow(r.blocks("install/from-compose.md"))
	if got := r.follow([]string{"holdfast kubectl exec deployment/myapp -- cat /data/note"}); got != "moved\n" {
		t.Errorf("the application reads %q", got)
	}
}
