//go:build full

package e2e

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A runCase is one "holdfast run" on a running node, and its expected result.
type runCase struct {
	manifest string
	args     []string
	stdin    io.Reader
	code     int
	stdout   string
	stderr   []string // substrings
}

// runCases runs the cases concurrently on one node, and checks that they leave
// nothing behind.
func runCases(t *testing.T, cases map[string]runCase) {
	t.Helper()
	n := startNode(t)
	t.Run("cases", func(t *testing.T) {
		for name, c := range cases {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				file := filepath.Join(t.TempDir(), "run.yaml")
				if err := os.WriteFile(file, []byte(c.manifest), 0o600); err != nil {
					t.Fatal(err)
				}
				r := startRunWithInput(t, n.root, c.stdin, append([]string{"-f", file, "--root-dir", n.root}, c.args...)...)
				if got := r.code(t); got != c.code {
					t.Errorf("got exit code %d, want %d\n%s", got, c.code, r.errOut.String())
				}
				if got := r.out.String(); got != c.stdout {
					t.Errorf("got %d bytes of output, %.200q; want %d, %.200q", len(got), got, len(c.stdout), c.stdout)
				}
				if err := containsAll(r.errOut.String(), c.stderr...); err != nil {
					t.Error(err)
				}
			})
		}
	})
	if left := n.kubectl("get", "pods,jobs", "-A", "-o", "name"); strings.Contains(left, "/") {
		t.Errorf("left behind:\n%s", left)
	}
}

// TestRunStreams covers --stdin and --raw.
func TestRunStreams(t *testing.T) {
	t.Parallel()
	binary := make([]byte, 12<<20) // more than a log holds before it is rotated
	if _, err := rand.NewChaCha8([32]byte{}).Read(binary); err != nil {
		t.Fatal(err)
	}
	binary = append(binary, "\r\nno final newline"...)
	directory, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer directory.Close()
	endless, err := os.Open("/dev/zero")
	if err != nil {
		t.Fatal(err)
	}
	defer endless.Close()
	const cat = `args: [cat, /dev/stdin]`
	stdin, raw := []string{"--stdin"}, []string{"--raw"}
	runCases(t, map[string]runCase{
		"the default merges the streams": {
			manifest: oneContainer("merged", `args: [cat, /none]`), code: 1, stdout: "demo: open /none: no such file or directory\n",
		},
		"the default passes no input": {manifest: oneContainer("closed", cat), stdin: strings.NewReader("unread\n")},
		"input":                       {manifest: oneContainer("input", cat), args: stdin, stdin: strings.NewReader("a\nb"), stdout: "a\nb\n"},
		"empty input":                 {manifest: oneContainer("empty", cat), args: stdin},
		"input that is not read":      {manifest: oneContainer("unread", `args: [sleep, "2"]`), args: stdin, stdin: endless},
		"unreadable input": {
			manifest: oneContainer("unreadable", cat), args: stdin, stdin: directory, code: 125, stderr: []string{"read standard input", "is a directory"},
		},
		"binary data": {
			manifest: oneContainer("binary", cat), args: []string{"--stdin", "--raw"}, stdin: bytes.NewReader(binary), stdout: string(binary),
		},
		"output at the first instant": {
			manifest: oneContainer("instant", `command: [/demo, echo], args: ["$(WORD)\r"], env: [{name: WORD, value: expanded}]`), args: raw, stdout: "expanded\r\n",
		},
		"standard error": {
			manifest: oneContainer("stderr", `args: [cat, /none]`), args: raw, code: 1, stderr: []string{"\ndemo: open /none: no such file or directory\n"},
		},
		"a restricted container": {
			manifest: oneContainer("user", `args: [write, /dev/stdout, text], resources: {limits: {memory: 32Mi}}, `+
				`securityContext: {runAsUser: 1234, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}`),
			args: raw, stdout: "text\n",
		},
		"other containers": {
			manifest: oneContainer("other", `args: [echo, main]`) + fmt.Sprintf("  initContainers:\n  - {name: init, image: %q, args: [echo, first]}\n", "holdfast.local/demo:latest"),
			args:     raw, stdout: "main\n", stderr: []string{"[init] first\n"},
		},
		"no program": {manifest: oneContainer("none", `command: [/none]`), args: raw, code: 123, stderr: []string{"could not be started", "no such file"}},
		"timeout":    {manifest: oneContainer("slow", `args: [sleep, forever]`), args: []string{"--raw", "--timeout", "3s"}, code: 124},
	})
}
