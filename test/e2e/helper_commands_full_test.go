//go:build full

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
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

// fails runs a script that must fail with a message.
func (n *node) fails(script, message string) {
	n.t.Helper()
	if out, err := n.shell(script); err == nil || !strings.Contains(out, message) {
		n.t.Errorf("%s: got %v, want a failure with %q:\n%s", script, err, message, out)
	}
}

// wantResult checks the exit code of a command, and that its output has the texts.
func (n *node) wantResult(command string, code int, texts ...string) string {
	n.t.Helper()
	out := n.exits(code, strings.Fields(command)...)
	if err := containsAll(out, texts...); err != nil {
		n.t.Fatalf("holdfast %s: %v", command, err)
	}
	return out
}

// wantOutput fails the test unless out contains all of texts.
func (n *node) wantOutput(out string, texts ...string) {
	n.t.Helper()
	if err := containsAll(out, texts...); err != nil {
		n.t.Error(err)
	}
}

// awaitOutput waits until the output of a command of holdfast contains the texts.
func (n *node) awaitOutput(command string, texts ...string) {
	n.t.Helper()
	n.eventually("the output of holdfast "+command, func() error {
		out, _ := n.try(strings.Fields(command)...)
		return containsAll(out, texts...)
	})
}

// prints waits until kubectl succeeds and prints want.
func (n *node) prints(want string, args ...string) {
	n.t.Helper()
	n.eventually("kubectl "+strings.Join(args, " "), func() error {
		out, err := n.tryKubectl("", args...)
		if err != nil || strings.TrimSpace(out) != want {
			return fmt.Errorf("got %q (error: %w), want %q", out, err, want)
		}
		return nil
	})
}

// awaitAbsent waits until an object does not exist.
func (n *node) awaitAbsent(object string) {
	n.t.Helper()
	n.awaitOutput("kubectl get "+object, "NotFound")
}

// uidOf returns the UID of an object, followed by its deletion time if it has one.
func (n *node) uidOf(object string, flags ...string) string {
	n.t.Helper()
	return n.kubectl(append([]string{"get", object, "-o", "jsonpath={.metadata.uid}{.metadata.deletionTimestamp}"}, flags...)...)
}

// printedCommand returns the rest of the first line of an output that has lead.
func printedCommand(t *testing.T, out, lead string) string {
	t.Helper()
	_, rest, ok := strings.Cut(out, lead)
	if !ok {
		t.Fatalf("the output lacks %q:\n%s", lead, out)
	}
	command, _, _ := strings.Cut(rest, "\n")
	return command
}
