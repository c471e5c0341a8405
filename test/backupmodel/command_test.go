package backupmodel

import (
	"bytes"
	"cmp"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/faults/deathpoint"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
)

// holdfastBin is the binary under test.
var holdfastBin, _ = filepath.Abs(cmp.Or(os.Getenv("HOLDFAST_BINARY"), "../../bin/holdfast"))

// killedEnv makes the test binary run its arguments as a process that the test can kill at a system call.
const killedEnv = "HOLDFAST_TEST_KILLED"

func TestMain(m *testing.M) {
	if os.Getenv(killedEnv) == "" {
		backuphost.Main(m)
		return
	}
	program, err := exec.LookPath(os.Args[1])
	if err != nil {
		panic(err)
	}
	if err := deathpoint.Arm(); err != nil {
		panic(err)
	}
	panic(unix.Exec(program, os.Args[1:], os.Environ()))
}

// A command is a call of holdfast, unless it names another program.
type command struct {
	prefix  []string
	program string
	args    []string
	input   string
}

func (c command) with(args ...string) command {
	c.args = slices.Concat(c.args, args)
	return c
}

// prepare returns the process of a command for the host's node.
func (h *host) prepare(c command) *exec.Cmd {
	words := slices.Concat(c.prefix, []string{cmp.Or(c.program, holdfastBin)}, c.args)
	cmd := exec.Command(words[0], words[1:]...) // The cleanup runs commands too, so there is no context.
	cmd.Env = append(os.Environ(), "HOLDFAST_ROOT_DIR="+h.root, "PATH="+filepath.Dir(holdfastBin)+":"+os.Getenv("PATH"), "KUBECONFIG=")
	cmd.Env = append(cmd.Env, h.env...)
	cmd.Stdin = strings.NewReader(c.input)
	return cmd
}

// run returns the standard output and the standard error of a command.
func (h *host) run(c command) (stdout, stderr string, _ error) {
	cmd := h.prepare(c)
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	err := cmd.Run()
	return out.String(), errOut.String(), err
}

// mustRun returns all output of a command. If that is data, as for the argument "-" without input, it returns only the data.
func (h *host) mustRun(c command) string {
	h.t.Helper()
	stdout, stderr, err := h.run(c)
	output, result := stdout+stderr, stdout+stderr
	if slices.Contains(c.args, "-") && c.input == "" {
		output, result = stderr, stdout
	}
	h.logf("$ %s\n%s", strings.Join(c.args, " "), output)
	h.must(err)
	return result
}

func (h *host) holdfast(args ...string) string {
	h.t.Helper()
	return h.mustRun(command{args: args})
}

// runUntil kills a command before its rename with that number, unless it succeeds first.
func (h *host) runUntil(c command, rename int) {
	c.prefix = slices.Concat([]string{os.Args[0]}, c.prefix)
	cmd := h.prepare(c)
	cmd.Env = append(cmd.Env, killedEnv+"=1", "TMPDIR="+h.t.TempDir())
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = io.Discard, &output
	result, err := deathpoint.Run(deathpoint.Config{Cmd: cmd, Only: "rename", Before: rename})
	h.logf("$ %s\n%skilled: %t, at %q", strings.Join(c.args, " "), &output, result.Died, result.Steps[max(len(result.Steps)-1, 0):])
	h.must(err)
}
