//go:build full

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A session is a running command that a test interacts with.
type session struct {
	t     *testing.T
	cmd   *exec.Cmd
	in    io.WriteCloser
	tty   *os.File // the terminal's master side; nil if the command uses pipes
	ended chan struct{}
	err   error // valid once ended is closed

	mu  sync.Mutex // guards out
	out bytes.Buffer
}

// Write collects the command's output.
func (s *session) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.Write(p)
}

func (s *session) printed() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.String()
}

// start runs kubectl with pipes; env is added to the environment.
func (n *node) start(env []string, args ...string) *session {
	n.t.Helper()
	s := n.newSession(env, args)
	in, err := s.cmd.StdinPipe()
	if err != nil {
		n.t.Fatal(err)
	}
	s.in = in
	s.cmd.Stdout, s.cmd.Stderr = s, s
	s.run(func() {})
	return s
}

// startInTerminal runs kubectl in a new terminal of 80 columns by 24 rows.
func (n *node) startInTerminal(args ...string) *session {
	n.t.Helper()
	near, far := openTerminal(n.t)
	s := n.newSession(nil, args)
	s.in, s.tty = near, near
	s.cmd.Stdin, s.cmd.Stdout, s.cmd.Stderr = far, far, far
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	s.resize(80, 24)
	copied := make(chan struct{})
	go func() {
		defer close(copied)
		_, _ = io.Copy(s, near) // returns an error when the other side is closed
	}()
	s.run(func() {
		_ = far.Close()
		<-copied
		_ = near.Close()
	})
	return s
}

func (n *node) newSession(env, args []string) *session {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(n.t.Context()), 2*waitTimeout)
	cmd := exec.CommandContext(ctx, kubectlBin, append([]string{"--kubeconfig", filepath.Join(n.root, "admin.kubeconfig")}, args...)...)
	cmd.Env = append(os.Environ(), env...)
	cmd.WaitDelay = waitTimeout // the last output is read after the process exits
	s := &session{t: n.t, cmd: cmd, ended: make(chan struct{})}
	n.t.Cleanup(func() {
		cancel()
		<-s.ended
	})
	return s
}

// run starts the command, and calls after when it has exited.
func (s *session) run(after func()) {
	s.t.Helper()
	if err := s.cmd.Start(); err != nil {
		close(s.ended)
		s.t.Fatal(err)
	}
	go func() {
		defer close(s.ended)
		s.err = s.cmd.Wait()
		after()
	}()
}

func (s *session) send(text string) {
	s.t.Helper()
	if _, err := io.WriteString(s.in, text); err != nil {
		s.t.Errorf("send %q: %v", text, err)
	}
}

// expect waits until the command has printed text.
func (s *session) expect(text string) {
	s.t.Helper()
	deadline := time.Now().Add(waitTimeout)
	for !strings.Contains(s.printed(), text) {
		select {
		case <-s.ended:
			if !strings.Contains(s.printed(), text) {
				s.t.Fatalf("%s ended (%v) without %q, but with:\n%s", s.cmd, s.err, text, s.printed())
			}
		default:
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("%s: no %q within %v, but:\n%s", s.cmd, text, waitTimeout, s.printed())
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// expectPrompt presses Enter and waits for a shell's prompt. An attach does not replay earlier
// output, so the first prompt is lost if the shell prints it before the stream is connected.
func (s *session) expectPrompt() {
	s.t.Helper()
	s.send("\r")
	s.expect("# ")
}

// wait waits until the command has exited and returns its output.
func (s *session) wait() (string, error) {
	s.t.Helper()
	select {
	case <-s.ended:
	case <-time.After(waitTimeout):
		s.t.Fatalf("%s is still running after %v; it printed:\n%s", s.cmd, waitTimeout, s.printed())
	}
	return s.printed(), s.err
}

// interrupt stops the command as Ctrl-C does.
func (s *session) interrupt() {
	s.t.Helper()
	// The command may have just exited, as kubectl does when a forwarded port is closed.
	if err := s.cmd.Process.Signal(os.Interrupt); err != nil && !errors.Is(err, os.ErrProcessDone) {
		s.t.Error(err)
	}
	_, _ = s.wait() // the exit status after an interrupt is irrelevant
}

func (s *session) resize(columns, rows uint16) {
	s.t.Helper()
	if err := unix.IoctlSetWinsize(int(s.tty.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: rows, Col: columns}); err != nil {
		s.t.Fatal(err)
	}
}

// openTerminal creates a pseudoterminal and returns both sides.
func openTerminal(t *testing.T) (near, far *os.File) {
	t.Helper()
	near, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	fd := int(near.Fd())
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		far, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return near, far
}
