package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// try runs holdfast for this node and returns its combined output.
func (n *node) try(args ...string) (string, error) {
	return n.run("", holdfastBin, append([]string{"--root-dir", n.root}, args...)...)
}

// holdfast is like try, but fails the test on an error.
func (n *node) holdfast(args ...string) string {
	n.t.Helper()
	out, err := n.try(args...)
	if err != nil {
		n.t.Fatalf("holdfast %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

// exits runs a command, checks that it exits with code, and returns its output.
func (n *node) exits(code int, args ...string) string {
	n.t.Helper()
	out, err := n.try(args...)
	got := 0
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		got = exit.ExitCode()
	} else if err != nil {
		n.t.Fatal(err)
	}
	if got != code {
		n.t.Fatalf("holdfast %s: exit code %d, want %d\n%s", strings.Join(args, " "), got, code, out)
	}
	return out
}

// queryJSON is like try, for a command that queries the node and prints JSON. It retries when the
// command times out, which happens sooner on a slow node than the test's own timeout.
func (n *node) queryJSON(args ...string) (out string, err error) {
	n.t.Helper()
	n.eventually("the node responds", func() error {
		out, err = n.try(args...)
		if err != nil && !json.Valid([]byte(out)) && strings.Contains(out, context.DeadlineExceeded.Error()) {
			return errors.New(out)
		}
		return nil
	})
	return out, err
}

// report returns the node's status report.
func (n *node) report() control.Report {
	n.t.Helper()
	out, err := n.queryJSON("status", "-o", "json")
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		n.t.Fatal(err)
	}
	var r control.Report
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		n.t.Fatalf("status -o json: %v\n%s", err, out)
	}
	return r
}

// kubectl runs plain kubectl with the administrator's kubeconfig.
func (n *node) kubectl(args ...string) string {
	n.t.Helper()
	return n.kubectlIn("", args...)
}

// kubectlIn is like kubectl, with standard input.
func (n *node) kubectlIn(stdin string, args ...string) string {
	n.t.Helper()
	out, err := n.tryKubectl(stdin, args...)
	if err != nil {
		n.t.Fatalf("kubectl %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

func (n *node) tryKubectl(stdin string, args ...string) (string, error) {
	return n.run(stdin, kubectlBin, append([]string{"--kubeconfig", filepath.Join(n.root, "admin.kubeconfig")}, args...)...)
}

// ctr runs containerd's client against the node's private runtime, and fails the test on an error.
func (n *node) ctr(args ...string) string {
	n.t.Helper()
	flags := []string{"--address", n.openInstance().Run("containerd.sock"), "--namespace", "k8s.io"}
	out, err := run(n.t, "", ctrBin, append(flags, args...)...)
	if err != nil {
		n.t.Fatalf("ctr %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

// run runs a command in the node's network namespace.
func (n *node) run(stdin, program string, args ...string) (string, error) {
	n.t.Helper()
	if n.netns != "" {
		args = append([]string{"--net=/run/netns/" + n.netns, program}, args...)
		program = "nsenter"
	}
	return runEnv(n.t, n.env, stdin, program, args...)
}

// run runs a command for at most waitTimeout and returns its combined output.
func run(t *testing.T, stdin, program string, args ...string) (string, error) {
	t.Helper()
	return runEnv(t, nil, stdin, program, args...)
}

// runEnv is like run, with additional environment variables.
func runEnv(t *testing.T, env []string, stdin, program string, args ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdin = strings.NewReader(stdin)
	cmd.WaitDelay = 10 * time.Second
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	return out.String(), err
}

// containsAll returns nil if out contains all of texts.
func containsAll(out string, texts ...string) error {
	for _, text := range texts {
		if !strings.Contains(out, text) {
			return fmt.Errorf("no %q in:\n%s", text, out)
		}
	}
	return nil
}
