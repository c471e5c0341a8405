// Package podman runs the node's image under a Podman whose state belongs to one test.
package podman

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// Image is the name of the node's image.
const Image = "holdfast.local/node"

const commandTimeout = 5 * time.Minute

// An Engine is one Podman, with the node's image.
type Engine struct {
	t    testing.TB
	argv []string
	env  []string
}

// New loads the image that "make images" has built. The engine runs in the network namespace at a path,
// or in this process's if that is empty. Its containers and volumes end with the test.
func New(t testing.TB, archive, netns string) *Engine {
	t.Helper()
	testenv.Need(t, "root", "podman", "nsenter")
	dir, err := os.MkdirTemp("", "podman-") //nolint:usetesting // Podman limits the length of its paths
	if err != nil {
		t.Fatal(err)
	}
	// Podman's default limits may be above those that this process can grant.
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		t.Fatal(err)
	}
	config := filepath.Join(dir, "containers.conf")
	text := fmt.Sprintf("[containers]\ndefault_ulimits = [\"nofile=%d:%[1]d\", \"nproc=4096:4096\"]\n", files.Max)
	if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}

	e := &Engine{t: t, env: append(os.Environ(), "CONTAINERS_CONF="+config)}
	if netns != "" {
		e.argv = []string{"nsenter", "--net=" + netns}
	}
	e.argv = append(e.argv, "podman", "--root", dir+"/root", "--runroot", dir+"/run", "--tmpdir", dir+"/tmp", "--network-config-dir", dir+"/networks",
		"--cgroup-manager", "cgroupfs", "--events-backend", "none", "--runtime", filepath.Join(testenv.RuntimeDir(t), "runc"))
	t.Cleanup(func() {
		e.Run("rm", "--all", "--force", "--time", "0")
		if err := mounttree.Remove(dir); err != nil {
			t.Error(err)
		}
	})
	e.Run("load", "--quiet", "--input", archive)
	return e
}

// Try runs a command with an input, and returns its standard output. The error has the rest.
func (e *Engine) Try(stdin string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(e.t.Context()), commandTimeout)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, e.argv[0], append(e.argv[1:len(e.argv):len(e.argv)], args...)...)
	cmd.Env = e.env
	cmd.Dir = os.TempDir() // after an OOM kill, conmon leaves a file in its working directory
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return string(out), fmt.Errorf("podman %s: %w\n%s", strings.Join(args, " "), err, &stderr)
	}
	return string(out), nil
}

// Shell runs a script in which "docker" is this engine, and returns its output. It fails the test on an error.
func (e *Engine) Shell(script string) string {
	e.t.Helper()
	shell := *e
	shell.argv = []string{"bash", "-eo", "pipefail", "-c"}
	return shell.Run("docker() { " + strings.Join(e.argv, " ") + ` "$@"; }; ` + script)
}

// Run is like Try, but trims the output, and fails the test on an error.
func (e *Engine) Run(args ...string) string {
	e.t.Helper()
	out, err := e.Try("", args...)
	if err != nil {
		e.t.Fatalf("%v\n%s", err, out)
	}
	return strings.TrimSpace(out)
}
