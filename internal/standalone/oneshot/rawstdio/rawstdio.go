// Package rawstdio delivers a container's standard output and error to a
// process on the host, byte for byte.
//
// The CRI cannot do that. A container's log turns "\r\n" into "\n" and is
// rotated, and an attachment misses whatever was written before it began. So
// the container starts as a helper, [Exec], which connects to a [Relay] on a
// unix socket mounted from the host:
//
//  1. The relay sends one byte with the write ends of two pipes (SCM_RIGHTS).
//  2. It sends the leading arguments of the command, each terminated by NUL,
//     and shuts down its side of the connection.
//  3. The helper installs the pipes as descriptors 1 and 2 and executes the
//     command, which closes the connection. If it cannot, it sends the error.
//
// The package imports only the standard library, because the helper runs within
// the container's memory limit.
package rawstdio

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
)

// A StartError is returned by [Relay.Run] when the helper could not execute the
// container's command.
type StartError struct{ Message string }

// Error returns the helper's message.
func (e *StartError) Error() string { return e.Message }

// Config configures a Relay. All fields are required.
type Config struct {
	// Socket is the path to listen on. Any user may connect to it, because the
	// container's user is arbitrary, so its directory must be private.
	Socket string
	// Args returns the arguments that precede the helper's own, such as the
	// image's entrypoint. It is called for each start of the container.
	Args func(ctx context.Context) ([]string, error)
	// Stdout and Stderr are written concurrently with each other.
	Stdout, Stderr io.Writer
}

// A Relay copies the output of a container's successive starts, in order.
type Relay struct {
	cfg      Config
	listener *net.UnixListener
}

// Listen creates the socket. The caller must call Close.
func Listen(cfg Config) (*Relay, error) {
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: cfg.Socket, Net: "unix"})
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(cfg.Socket, 0o666); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return &Relay{cfg, listener}, nil
}

// Close removes the socket. Run still copies the rest of the current start's output.
func (r *Relay) Close() error { return r.listener.Close() }

// Run serves one helper at a time. It returns at the first error, or after
// Close once the container has closed its output. Cancelling ctx abandons that
// output.
func (r *Relay) Run(ctx context.Context) error {
	for {
		conn, err := r.listener.AcceptUnix()
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if err != nil {
			return err
		}
		errServe := r.serve(ctx, conn)
		if err := errors.Join(errServe, conn.Close()); err != nil {
			return err
		}
	}
}

func (r *Relay) serve(ctx context.Context, conn *net.UnixConn) error {
	args, err := r.cfg.Args(ctx)
	if err != nil {
		return err
	}
	stdout, stdoutW, err := newPipe()
	if err != nil {
		return err
	}
	defer stdout.Close()
	stderr, stderrW, err := newPipe()
	if err != nil {
		return errors.Join(err, stdoutW.Close())
	}
	defer stderr.Close()

	errSend := send(conn, args, stdoutW, stderrW)
	if err := errors.Join(stdoutW.Close(), stderrW.Close()); err != nil {
		return err
	}
	if errors.Is(errSend, syscall.EPIPE) {
		return nil // the container was killed before it started; its status says why
	}
	if errSend != nil {
		return errSend
	}

	// Closing ends the reads below. Its errors do not matter.
	abort := func() {
		_ = stdout.Close()
		_ = stderr.Close()
		_ = conn.CloseRead()
	}
	defer context.AfterFunc(ctx, abort)()
	// The helper sends a message only if it cannot start the command. A read error is ignored, because a
	// killed helper resets the connection.
	if message, _ := io.ReadAll(io.LimitReader(conn, 4096)); len(message) > 0 {
		return &StartError{string(message)}
	}
	var (
		copies sync.WaitGroup
		once   sync.Once
	)
	for src, dst := range map[*os.File]io.Writer{stdout: r.cfg.Stdout, stderr: r.cfg.Stderr} {
		copies.Go(func() {
			if _, errCopy := io.Copy(dst, src); errCopy != nil {
				once.Do(func() { err = errCopy })
				abort()
			}
		})
	}
	copies.Wait()
	return err
}

// newPipe returns a pipe that any user can reopen through /dev/stdout.
func newPipe() (r, w *os.File, err error) {
	r, w, err = os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	if err := w.Chmod(0o666); err != nil {
		return nil, nil, errors.Join(err, r.Close(), w.Close())
	}
	return r, w, nil
}

func send(conn *net.UnixConn, args []string, stdout, stderr *os.File) error {
	if _, _, err := conn.WriteMsgUnix([]byte{0}, syscall.UnixRights(int(stdout.Fd()), int(stderr.Fd())), nil); err != nil {
		return fmt.Errorf("send the pipes: %w", err)
	}
	for _, arg := range args {
		if _, err := io.WriteString(conn, arg+"\x00"); err != nil {
			return fmt.Errorf("send the command: %w", err)
		}
	}
	return conn.CloseWrite()
}
