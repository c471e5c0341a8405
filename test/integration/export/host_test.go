//go:build full

package export

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/kubeadm"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	nodeKubeconfig    = "/var/lib/holdfast/admin.kubeconfig"
	clusterKubeconfig = "/etc/kubernetes/admin.conf"
)

// A host is the one that changes sides, as its operator sees it.
type host struct {
	*kubeadm.Node
	t          *testing.T
	home       string // stands for /root, which is shared with the outer host
	kubeconfig string // of the side that runs
}

// try runs a script with kubectl and helm connected to the side that runs.
func (h *host) try(script string) (string, error) {
	return h.Shell(h.t.Context(), "export KUBECONFIG="+h.kubeconfig+"\n"+strings.ReplaceAll(script, "/root", h.home))
}

func (h *host) run(script string) string {
	h.t.Helper()
	out, err := h.try(script)
	testkit.Must(h.t, err)
	return out
}

// await repeats a script until it succeeds and prints want.
func (h *host) await(script, want string) {
	h.t.Helper()
	testkit.Must(h.t, testkit.Poll(5*time.Minute, func() error {
		got, err := h.try(script)
		if err == nil && got != want {
			return fmt.Errorf("%s: got %q, want %q", script, got, want)
		}
		return err
	}))
}

// want runs a script once, and checks what it prints.
func (h *host) want(script, want string) {
	h.t.Helper()
	if got, err := h.try(script); err != nil || got != want {
		h.t.Errorf("%s: got %q (%v), want %q", script, got, err, want)
	}
}

// follow runs the shell block in a section of the how-to, and returns its output.
func (h *host) follow(title string) string {
	h.t.Helper()
	_, section, _ := strings.Cut(read(h.t, "../../../docs/cluster/to-cluster.md"), "\n## "+title+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := regexp.MustCompile("(?ms)^```sh\n(.*?)^```").FindAllStringSubmatch(section, -1)
	if len(blocks) != 1 {
		h.t.Fatalf("the section %q has %d shell blocks, want 1", title, len(blocks))
	}
	out := h.run(blocks[0][1])
	h.t.Logf("%s:\n%s", title, out)
	return out
}

func (h *host) write(name, content string) {
	h.t.Helper()
	testkit.Must(h.t, os.WriteFile(h.Path(name), []byte(content), 0o644))
}

// postgresImage returns the archive of an image that lacks only the host's /usr.
func postgresImage(t *testing.T) string {
	t.Helper()
	bin, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // the pattern is valid
	if len(bin) == 0 {
		t.Fatal(`PostgreSQL is not installed (run "make deps-test")`)
	}
	files := map[string]ociimage.File{
		"/tmp":        {Mode: fs.ModeDir | 0o777},
		"/etc/passwd": {Mode: 0o644, Content: []byte("postgres:x:999:999::/tmp:/bin/sh\n")},
	}
	for _, dir := range []string{"bin", "lib", "lib64"} {
		files["/"+dir] = ociimage.File{Mode: fs.ModeSymlink | 0o777, Content: []byte("usr/" + dir)}
	}
	var archive bytes.Buffer
	_, err := ociimage.Build(&archive, ociimage.Image{
		Refs: []string{"holdfast.local/postgres:test"}, Files: files, User: "999:999",
		Env: []string{"PATH=" + bin[0] + ":/usr/bin", "PGDATA=/data/db", "PGHOST=/tmp"},
	})
	testkit.Must(t, err)
	return archive.String()
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	testkit.Must(t, err)
	return string(text)
}
