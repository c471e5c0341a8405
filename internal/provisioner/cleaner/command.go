package cleaner

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/child"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// command runs the user's cleaner. What the command should leave on a device is unknown. But if the
// device had a signature, such as a filesystem's, the command must not leave the device unchanged.
func (w *wipe) command(ctx context.Context) error {
	if w.volume.Identity.Kind == diskprobe.Filesystem {
		return w.run(ctx, w.spec.Command, "LOCAL_PV_FILESYSTEM="+w.req.Path)
	}
	before, err := w.volume.Content()
	if err != nil {
		return err
	}
	if err := w.run(ctx, w.spec.Command, "LOCAL_PV_BLKDEVICE="+w.req.Path); err != nil {
		return err
	}

	after, err := w.volume.Content()
	if err != nil {
		return err
	}
	if after.Digest == before.Digest && len(before.Signatures) > 0 {
		return fmt.Errorf("%w: %s succeeded, but left the %s on it untouched", ErrNotClean, w.spec.Command[0], before.Content)
	}
	return nil
}

// mkfs creates a filesystem on the device. It passes the device as an inherited descriptor, because
// the volume's path may be a link that changes to another device.
func (w *wipe) mkfs(ctx context.Context) error {
	fsType := cmp.Or(w.spec.FSType, "ext4")
	if err := w.run(ctx, []string{"mkfs." + fsType, mkfsFlags[fsType], "/proc/self/fd/3"}); err != nil {
		return err
	}
	found, err := w.volume.Content()
	if err != nil {
		return err
	}
	if !slices.Contains(found.Signatures, fsType) {
		return fmt.Errorf("%w: mkfs.%s left %s on it", ErrNotClean, fsType, found.Content)
	}
	return w.sync()
}

// run executes a program with the volume's lock as descriptor 3. Acquiring the volume again
// afterwards proves that the path still leads to the volume, and that no child of the program still
// has it open.
func (w *wipe) run(ctx context.Context, argv []string, env ...string) error {
	w.progress(Progress{Step: "running " + argv[0]})
	out := &output{log: w.cleaner.log.With("path", w.req.Path)}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.ExtraFiles = []*os.File{w.volume.Yield()}
	err := runTethered(ctx, cmd)
	w.volume.Release()
	w.output = out.tail()
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		err = fmt.Errorf("%s: %w", argv[0], err)
		if w.output != "" {
			err = fmt.Errorf("%w; its last output: %s", err, w.output)
		}
		return err
	}

	volume, err := w.cleaner.inventory.Acquire(ctx, w.req.Path, w.volume.Identity, w.req.Allow)
	if err != nil {
		return fmt.Errorf("after %s: %w", argv[0], err)
	}
	w.volume = volume
	return nil
}

// runTethered runs cmd in a process group that is killed when cmd exits, when ctx is done, or when
// this process dies, even by SIGKILL.
//
// A parent-death signal would reach a script but not the dd that it started. So the group leader is
// a shell that waits for EOF on a pipe that only this process has open.
func runTethered(ctx context.Context, cmd *exec.Cmd) error {
	guard := exec.CommandContext(context.WithoutCancel(ctx), "/bin/sh", "-c", "trap '' HUP INT TERM; read -r _; kill -s KILL 0")
	guard.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if _, err := guard.StdinPipe(); err != nil {
		return err
	}
	if err := guard.Start(); err != nil {
		return fmt.Errorf("start its guard: %w", err)
	}

	group := guard.Process.Pid // The kernel does not reuse the ID before guard.Wait returns.
	killGroup := func() error { return syscall.Kill(-group, syscall.SIGKILL) }

	// The parent-death signal of child.Run covers a command that leaves the group.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: group}
	cmd.Cancel = killGroup
	cmd.WaitDelay = 2 * time.Second // a leftover child may keep the output pipe open
	err := child.Run(cmd)
	if errors.Is(err, exec.ErrWaitDelay) {
		err = errors.New("it exited while a process that it started was still running")
	}

	err = errors.Join(err, killGroup())
	_ = guard.Wait() // The error only says that the guard was killed.
	// As PID 1 of a container, this process must reap the group's orphans.
	for {
		if _, waitErr := syscall.Wait4(-group, nil, 0, nil); waitErr != nil {
			return err
		}
	}
}

// output logs a program's output line by line and retains its tail.
type output struct {
	log  *slog.Logger
	line []byte // the incomplete last line
	last []byte // the end of the complete lines, at most tailSize bytes
}

// tailSize leaves space for the rest of an event message, which is limited to 1,024 bytes.
const tailSize = 512

func (o *output) Write(p []byte) (int, error) {
	const longestLine = 4096
	for _, b := range p {
		if b == '\n' || b == '\r' { // progress meters end their lines with \r
			o.flush()
			continue
		}

		o.line = append(o.line, b)
		if len(o.line) == longestLine {
			o.flush()
		}
	}
	return len(p), nil
}

func (o *output) flush() {
	if line := bytes.TrimSpace(o.line); len(line) > 0 {
		o.log.Info("cleaner output", "output", string(line))
		o.last = append(o.last, '\n')
		o.last = append(o.last, line...)
		o.last = o.last[max(0, len(o.last)-tailSize):]
	}
	o.line = o.line[:0]
}

// tail returns the last lines as valid UTF-8. The program must have exited.
func (o *output) tail() string {
	o.flush()
	return strings.TrimSpace(strings.ToValidUTF8(string(o.last), "?"))
}
