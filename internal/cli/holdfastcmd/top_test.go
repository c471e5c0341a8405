package holdfastcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/top"
)

// --watch refreshes once per interval. A later failure is shown and retried; a
// failure of the first attempt ends the command.
func TestTopWatch(t *testing.T) {
	watch := func(f topFlags, looks ...error) (stdout, stderr string, took time.Duration, err error) {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var out, errs bytes.Buffer
			cmd := &cobra.Command{}
			cmd.SetContext(ctx)
			cmd.SetOut(&out)
			cmd.SetErr(&errs)
			began, n := time.Now(), 0
			err = f.repeat(cmd, func(w io.Writer) error {
				n++
				if n == len(looks) {
					cancel()
				}
				if looks[n-1] == nil {
					fmt.Fprintf(w, "page %d\n", n)
				}
				return looks[n-1]
			})
			stdout, stderr, took = out.String(), errs.String(), time.Since(began)
		})
		return stdout, stderr, took, err
	}
	broken := errors.New("no answer")
	stdout, stderr, took, err := watch(topFlags{interval: time.Minute}, nil, broken, nil)
	if diff := cmp.Diff(stdout, "page 1\n\n\npage 3\n"); diff != "" || err != nil || stderr != "Error: no answer\n" || took != 2*time.Minute {
		t.Errorf("%v after %v, said %q (-got +want):\n%s", err, took, stderr, diff)
	}
	if stdout, _, _, _ := watch(topFlags{interval: time.Minute, format: cli.YAML}, nil, nil); stdout != "page 1\n---\npage 2\n" {
		t.Errorf("YAML: %q, want documents", stdout)
	}
	if stdout, _, _, _ := watch(topFlags{interval: time.Minute, format: cli.JSON}, nil, nil); stdout != "page 1\npage 2\n" {
		t.Errorf("JSON: %q, want values one after the other", stdout)
	}
	if stdout, _, took, err := watch(topFlags{interval: time.Minute}, broken, nil); !errors.Is(err, broken) || stdout != "" || took != 0 {
		t.Errorf("the first look fails: %v after %v, %q", err, took, stdout)
	}
}

// Invalid arguments are rejected before any request is sent.
func TestTopRejects(t *testing.T) {
	t.Setenv("KUBECONFIG", "")
	for args, want := range map[string]string{
		"top pods --sort-by used":                  `--sort-by "used": want one of name, cpu, memory, storage`,
		"top volumes --watch --interval 0s":        "--interval 0s: must be positive",
		"top pods --window 90s":                    "must be whole minutes from 1m to 7d",
		"top pods --by node":                       `--by "node": want namespace or workload`,
		"top pods web --by workload":               `omit the name "web"`,
		"top pods --by namespace --window 5m":      "kept by workload",
		"top pods --containers --window 1d":        "reaches back 1h",
		"top pods --containers --sort-by written":  "want one of name, cpu, memory, storage",
		"top pods --by workload --sort-by storage": "want one of name, cpu, memory",
		"top pods -n web -A":                       "[namespace all-namespaces]",
		"top nodes a b":                            "at most 1 arg",
		"top db":                                   "no Holdfast instance here",
		"top deployment/db -n web":                 "no Holdfast instance here",
		"top -A":                                   "no Holdfast instance here",
		"top db --by workload":                     `omit the name "db"`,
		"top -n web pods":                          `--namespace must come after "pods"`,
		"top nodes":                                "no Holdfast instance here",
	} {
		cmd := newCommand()
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		cmd.SetArgs(append([]string{"--root-dir", t.TempDir()}, strings.Fields(args)...))
		if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}

// The error for a kubeconfig without a cluster names the file and what selected
// it.
func TestTopKubeconfig(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "config")
	empty := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct{ variable, flag, want string }{
		"the variable names no file":       {missing, "", "no cluster in " + missing + ", which KUBECONFIG names"},
		"the variable names an empty file": {empty, "", "no cluster in " + empty + ", which KUBECONFIG names"},
		"the flag names an empty file":     {"", empty, "no cluster in " + empty},
		"the flag names no file":           {"", missing, missing + ": no such file"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("KUBECONFIG", test.variable)
			cmd := newCommand()
			cmd.SetOut(io.Discard)
			cmd.SetErr(io.Discard)
			cmd.SetArgs([]string{"top", "pods", "--kubeconfig", test.flag})
			if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
}

func TestWhyNone(t *testing.T) {
	for name, test := range map[string]struct {
		scope top.Scope
		want  string
	}{
		"all":           {top.Scope{}, ""},
		"one namespace": {top.Scope{Namespace: "web"}, "Only namespace web was queried: -A shows all.\n"},
		"one pod":       {top.Scope{Namespace: "web", Pod: "db-0"}, "If the pod is running, its stats appear within ten seconds.\n"},
	} {
		if got := whyNone(test.scope); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
