package rawstdio

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

// TestMain doubles as the helper.
func TestMain(m *testing.M) {
	if len(os.Args) > 2 && os.Args[1] == Subcommand {
		fmt.Fprintln(os.Stderr, Exec(os.Args[2], os.Args[3:]))
		os.Exit(1)
	}
	goleak.VerifyTestMain(m)
}

// relay runs a Relay with the leading arguments args. start returns the command
// of a helper, and finish closes the relay and returns the result of Run.
func relay(t *testing.T, stdout, stderr io.Writer, args ...string) (start func(...string) *exec.Cmd, finish func() error) {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	r, err := Listen(Config{Socket: socket, Stdout: stdout, Stderr: stderr, Args: func(context.Context) ([]string, error) { return args, nil }})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- r.Run(t.Context()) }()
	start = func(args ...string) *exec.Cmd {
		return exec.CommandContext(t.Context(), os.Args[0], append([]string{Subcommand, socket}, args...)...)
	}
	return start, func() error { return errors.Join(r.Close(), <-done) }
}

func TestOutputIsExact(t *testing.T) {
	data := make([]byte, 3<<20) // far more than a pipe holds
	if _, err := rand.NewChaCha8([32]byte{}).Read(data); err != nil {
		t.Fatal(err)
	}
	data = append(data, "\r\nno final newline"...)
	var stdout, stderr bytes.Buffer
	start, finish := relay(t, &stdout, &stderr, "sh", "-c", `cat; printf '<%s>' "$@" >/dev/stderr`, "sh", "")
	for _, attempt := range []string{"first", "second"} {
		cmd := start(attempt, "a b")
		cmd.Stdin = bytes.NewReader(data)
		if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
			t.Fatalf("%s start: %v, and %q on the original descriptors", attempt, err, out)
		}
	}
	if err := finish(); err != nil {
		t.Fatal(err)
	}
	if want := bytes.Repeat(data, 2); !bytes.Equal(stdout.Bytes(), want) {
		t.Errorf("stdout has %d bytes that differ from the %d written", stdout.Len(), len(want))
	}
	if got, want := stderr.String(), "<><first><a b><><second><a b>"; got != want {
		t.Errorf("stderr is %q, want %q", got, want)
	}
}

func TestStartError(t *testing.T) {
	garbage := filepath.Join(t.TempDir(), "garbage")
	if err := os.WriteFile(garbage, []byte("garbage"), 0o755); err != nil {
		t.Fatal(err)
	}
	for want, args := range map[string][]string{
		"no such file":        {"/nonexistent"},
		"not found in $PATH":  {"nonexistent"},
		"exec format error":   {garbage},
		"specifies a command": nil,
	} {
		start, finish := relay(t, io.Discard, io.Discard)
		if err := start(args...).Run(); err == nil {
			t.Errorf("%q: the helper succeeded", args)
		}
		err := finish()
		if e, ok := errors.AsType[*StartError](err); !ok || !strings.Contains(e.Message, want) {
			t.Errorf("%q: got %v, want a StartError with %q", args, err, want)
		}
	}
}

type brokenWriter struct{}

func (brokenWriter) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }

// A failed write is reported, and ends a command that would write forever.
func TestWriteError(t *testing.T) {
	start, finish := relay(t, brokenWriter{}, io.Discard)
	if err := start("yes").Run(); err == nil {
		t.Error("the command did not notice")
	}
	if err := finish(); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("got %v, want %v", err, io.ErrClosedPipe)
	}
}
