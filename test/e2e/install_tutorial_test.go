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
	"github.com/holdfast-dev/holdfast/test/harness/podman"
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
		"/bin/busybox":    {Mode: 0o755, Content: readBytes(t, busybox)},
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
func (r reader) blocks(page string) []string {
	return r.blocksIn(read(r.t, "../../docs/"+page))
}

// section returns the shell blocks of one section of a page.
func (r reader) section(page, title string) []string {
	r.t.Helper()
	_, text, _ := strings.Cut(read(r.t, "../../docs/"+page), "\n## "+title+"\n")
	text, _, _ = strings.Cut(text, "\n## ")
	scripts := r.blocksIn(text)
	if len(scripts) == 0 {
		r.t.Fatalf("%s has no section %q with commands", page, title)
	}
	return scripts
}

// tutorial returns the shell blocks of a section of Getting started. They run in the directory that the
// page's first block enters.
func (r reader) tutorial(title string) (scripts []string) {
	const page = "install/getting-started.md"
	enter := r.blocks(page)[0]
	for _, script := range r.section(page, title) {
		scripts = append(scripts, enter+strings.TrimPrefix(script, "cd "+r.home+"\n"))
	}
	return scripts
}

func (r reader) blocksIn(text string) (scripts []string) {
	for _, match := range regexp.MustCompile("(?ms)^```sh\n(.*?)^```").FindAllStringSubmatch(text, -1) {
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

// readmeCommands returns the commands of the README's first example, which run in a checkout.
// It leaves the dashboard out, because that command runs until it is interrupted.
func (r reader) readmeCommands() (scripts []string) {
	_, example, _ := strings.Cut(read(r.t, "../../README.md"), "```console\n")
	example, _, _ = strings.Cut(example, "```")
	for _, match := range regexp.MustCompile(`(?m)^\$ (?:sudo )?(.*)$`).FindAllStringSubmatch(example, -1) {
		if !strings.HasPrefix(match[1], "holdfast dashboard") {
			scripts = append(scripts, "cd ../..\n"+r.paths.Replace(match[1]))
		}
	}
	return scripts
}

// awaitText repeats a script until it succeeds and prints the texts.
func (r reader) awaitText(script string, texts ...string) {
	r.t.Helper()
	r.eventually(script+" prints "+strings.Join(texts, ", "), func() error {
		out, err := r.shell(script)
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return containsAll(out, texts...)
	})
}

// TestGettingStarted runs the README's example and then the tutorial on one node, as a newcomer does.
func TestGettingStarted(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	if err := containsAll(r.follow(r.readmeCommands()), "hello from hello-", "READY"); err != nil {
		t.Fatal(err)
	}
	tables := regexp.MustCompile(`(?m)^\$ sudo (holdfast top .*)\n(.*)$`).FindAllStringSubmatch(read(t, "../../README.md"), -1)
	if len(tables) != 2 {
		t.Fatalf("the README shows %d tables of holdfast top, want 2", len(tables))
	}
	for _, table := range tables {
		command, columns := table[1], strings.Fields(table[2])
		r.awaitText(command, append(columns, "notes-edge-1")...)
	}

	for _, step := range []struct{ section, want string }{
		{"Run an application", "hello from myapp-"},
		{"Break the manifest", `did you mean "image"`},
		{"Break the application", "rolled back"},
		{"Lose the data", "precious"},
	} {
		if err := containsAll(r.follow(r.tutorial(step.section)), step.want); err != nil {
			t.Fatalf("%s: %v", step.section, err)
		}
	}

	// The first of the page's next steps is an image that is in no registry.
	r.mustShell(r.paths.Replace("docker save myapp:1 | holdfast image load"))
	r.mustShell("sed -i 's|holdfast.local/demo:latest|myapp:1|; /args:/d' " + r.root + "/manifests/myapp.yaml")
	r.awaitText("curl localhost:8090", "my application")
	r.awaitText("holdfast backup "+r.home+"/later.tar.gz", "keep a copy of each: docker.io/library/myapp:1\n")
	if err := containsAll(r.follow(r.tutorial("Clean up")), "deleted"); err != nil {
		t.Fatal(err)
	}
	r.awaitText("curl localhost:8000", "hello from hello-")
}

// TestTutorialInContainer runs the sections of Getting started that depend on where the node runs.
func TestTutorialInContainer(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	engine := newPodman(t, w)
	engine.Run("run", "-d", "--name", "node", "--privileged", "-p", "127.0.0.1:8090:8090",
		"-v", "holdfast:/var/lib/holdfast", "-v", t.TempDir()+":/manifests", podman.Image)
	r := reader{&node{t: t}, "/", strings.NewReplacer("curl localhost:8090", "")} // curl runs outside

	var out string
	for _, section := range []string{"Run an application", "Lose the data"} {
		for _, script := range r.tutorial(section) {
			r.eventually("these commands succeed: "+script, func() (err error) {
				out, err = engine.Try("", "exec", "node", "bash", "-ec", script)
				return err
			})
		}
		r.eventually("the application serves", w.host.serves("127.0.0.1:8090", "hello from myapp-"))
	}
	r.wantOutput(out, "precious")
}
