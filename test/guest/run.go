package guest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/test/guest/wire"
)

// silenceTimeout is how long a machine may omit its heartbeat during a command before it counts as hung.
const silenceTimeout = 5 * time.Minute

// A Command is a process to run in the machine.
type Command struct {
	Argv    []string
	Env     []string // added to the machine's environment: NAME=value
	Stdin   string
	Timeout time.Duration // by the machine's clock, default 2 minutes; the process is then killed
	// Stdout and Stderr receive the output as it arrives, in addition to the Result.
	Stdout, Stderr io.Writer
}

// A Result is a command's output and exit code, which is -1 if a signal killed it.
type Result struct {
	Stdout, Stderr string
	Code           int
}

// Run runs a command to completion. It returns an error if the command could not start or timed
// out, but not for a non-zero exit code. If ctx is done first, the machine is stopped.
func (m *Machine) Run(ctx context.Context, c Command) (Result, error) {
	if m.qemu == nil {
		return Result{}, ErrOff
	}
	if c.Timeout == 0 {
		c.Timeout = 2 * time.Minute
	}
	request := wire.Request{Argv: c.Argv, Env: c.Env, Stdin: []byte(c.Stdin), Timeout: c.Timeout}
	if err := json.NewEncoder(m.stdin).Encode(request); err != nil {
		return Result{}, m.withConsole(errors.Join(err, m.off()))
	}
	// The machine enforces the command's timeout by its own clock, which may be slower than the host's.
	timer := time.NewTimer(silenceTimeout)
	defer timer.Stop()
	var stdout, stderr bytes.Buffer
	for {
		select {
		case answer, ok := <-m.answers:
			if !ok {
				return Result{}, m.withConsole(fmt.Errorf("the machine stopped during %q: %w", strings.Join(c.Argv, " "), m.off()))
			}
			timer.Reset(silenceTimeout)
			m.uptime = answer.Uptime
			_, err1 := tee(&stdout, c.Stdout).Write(answer.Stdout)
			_, err2 := tee(&stderr, c.Stderr).Write(answer.Stderr)
			if err := errors.Join(err1, err2); err != nil {
				return Result{}, errors.Join(err, m.CutPower())
			}
			if !answer.Done {
				continue
			}
			result := Result{Stdout: stdout.String(), Stderr: stderr.String(), Code: answer.Code}
			if answer.Error != "" {
				return result, fmt.Errorf("%s: %s\n%s%s", strings.Join(c.Argv, " "), answer.Error, result.Stdout, result.Stderr)
			}
			return result, nil
		case <-timer.C:
			return Result{}, m.withConsole(errors.Join(fmt.Errorf("the machine hangs during %q", strings.Join(c.Argv, " ")), m.CutPower()))
		case <-ctx.Done():
			return Result{}, errors.Join(ctx.Err(), m.CutPower())
		}
	}
}

// Uptime returns the machine's monotonic clock at the end of the last command. Use it for deadlines.
func (m *Machine) Uptime() time.Duration { return m.uptime }

func tee(buffer *bytes.Buffer, also io.Writer) io.Writer {
	if also == nil {
		return buffer
	}
	return io.MultiWriter(buffer, also)
}

// CutPower simulates a power failure: the kernel writes nothing more. It is a no-op if the machine
// is off.
func (m *Machine) CutPower() error {
	if m.qemu == nil {
		return nil
	}
	err := m.qemu.Process.Kill()
	for range m.answers { // until the machine has stopped
	}
	_ = m.off()
	return err
}

// Reboot is ShutDown and Boot.
func (m *Machine) Reboot(ctx context.Context) error {
	if err := m.ShutDown(); err != nil {
		return err
	}
	return m.Boot(ctx)
}

// ShutDown stops the machine gracefully: every process is asked to stop, then killed, and the disks
// are unmounted.
func (m *Machine) ShutDown() error {
	if m.qemu == nil {
		return ErrOff
	}
	if err := json.NewEncoder(m.stdin).Encode(wire.Request{Reboot: true}); err != nil {
		return err
	}
	timer := time.NewTimer(bootTimeout)
	defer timer.Stop()
	for {
		select {
		case _, ok := <-m.answers:
			if ok {
				continue
			}
			if err := m.off(); err != nil {
				return m.withConsole(fmt.Errorf("shut down: %w", err))
			}
			return nil
		case <-timer.C:
			return m.withConsole(errors.Join(fmt.Errorf("the machine did not shut down within %v", bootTimeout), m.CutPower()))
		}
	}
}

// off records that qemu has exited and returns its exit error.
func (m *Machine) off() error {
	if m.qemu == nil {
		return ErrOff
	}
	m.qemu = nil
	return <-m.ended
}
