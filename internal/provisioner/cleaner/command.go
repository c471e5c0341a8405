package cleaner

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// command runs the user's program. What that should leave on a device is not known, but
// it is certainly not the tenant's filesystem, untouched.
func (w *wipe) command(ctx context.Context) error {
	if w.volume.Identity.Kind == diskprobe.Filesystem {
		return w.run(ctx, w.spec.Command, "LOCAL_PV_FILESYSTEM="+w.req.Path)
	}
	found, err := w.volume.Content()
	if err != nil {
		return err
	}
	before, err := w.fingerprint()
	if err != nil {
		return err
	}
	if err := w.run(ctx, w.spec.Command, "LOCAL_PV_BLKDEVICE="+w.req.Path); err != nil {
		return err
	}
	after, err := w.fingerprint()
	if err == nil && after == before && len(found.Signatures) > 0 {
		return fmt.Errorf("%w: %s succeeded, but left the %s on it untouched", ErrNotClean, w.spec.Command[0], found.Content)
	}
	return err
}

// fingerprint returns a digest of both ends of the device.
func (w *wipe) fingerprint() ([sha256.Size]byte, error) {
	size := w.volume.Identity.Size
	edge := min(blockdev.Edge, size)
	ends, r := make([]byte, 2*edge), blockdev.DirectReader{File: w.volume.File}
	_, headErr := r.ReadAt(ends[:edge], 0)
	_, tailErr := r.ReadAt(ends[edge:], size-edge)
	return sha256.Sum256(ends), cmp.Or(headErr, tailErr)
}

// mkfs names the device by the inherited descriptor, which no changed link can redirect.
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

// run lends the volume to a program, whose descriptor 3 is the volume's lock. Acquiring
// the volume again then shows that the path still leads to it and that nothing the
// program started still has it.
func (w *wipe) run(ctx context.Context, argv []string, env ...string) error {
	w.progress(Progress{Step: "running " + argv[0]})
	out := &output{log: w.cleaner.log.With("path", w.req.Path)}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout, cmd.Stderr = out, out
	cmd.ExtraFiles = []*os.File{w.volume.Yield()}
	err := runTethered(ctx, cmd)
	w.volume.Release()
	w.output = out.tail()
	if err != nil {
		err = fmt.Errorf("%s: %w", argv[0], cmp.Or(context.Cause(ctx), err))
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

// runTethered runs cmd in a process group that is killed when cmd ends, when ctx is
// done, or when this process dies, even by SIGKILL.
//
// A parent-death signal would reach a script but not the dd that it started. So the
// group is led by a shell that waits for the end of a pipe which only we hold open.
func runTethered(ctx context.Context, cmd *exec.Cmd) error {
	guard := exec.CommandContext(context.WithoutCancel(ctx), "/bin/sh", "-c", "trap '' HUP INT TERM; read -r _; kill -s KILL 0")
	guard.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if _, err := guard.StdinPipe(); err != nil {
		return err
	}
	if err := guard.Start(); err != nil {
		return fmt.Errorf("start its guard: %w", err)
	}
	group := guard.Process.Pid // not reused before the guard is waited for
	killGroup := func() error { return syscall.Kill(-group, syscall.SIGKILL) }

	// The death signal is for a command that leaves the group. It is sent when the thread
	// that started the command ends, so that thread is kept (go.dev/issue/27505).
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: group, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = killGroup
	cmd.WaitDelay = 2 * time.Second // for its output, which a straggler may keep open
	err := cmd.Run()
	if errors.Is(err, exec.ErrWaitDelay) {
		err = errors.New("it exited while a process that it started was still running")
	}
	err = errors.Join(err, killGroup())
	_ = guard.Wait() // it was killed
	// Where this process is a container's first, the group's orphans are its to reap.
	for {
		if _, waitErr := syscall.Wait4(-group, nil, 0, nil); waitErr != nil {
			return err
		}
	}
}

// output logs what a program prints, line by line, and keeps the end of it.
type output struct {
	log  *slog.Logger
	line []byte // not ended yet
	last []byte
}

// tailSize leaves room for the rest of an event's message, which may have 1,024 bytes.
const tailSize = 512

func (o *output) Write(p []byte) (int, error) {
	const longestLine = 4096
	for _, b := range p {
		if b == '\n' || b == '\r' { // progress meters end their lines with \r
			o.flush()
		} else if o.line = append(o.line, b); len(o.line) == longestLine {
			o.flush()
		}
	}
	return len(p), nil
}

func (o *output) flush() {
	if line := bytes.TrimSpace(o.line); len(line) > 0 {
		o.log.Info("cleaner output", "output", string(line))
		o.last = append(append(o.last, '\n'), line...)
		o.last = o.last[max(0, len(o.last)-tailSize):]
	}
	o.line = o.line[:0]
}

// tail returns the last lines, as valid UTF-8. The program must have ended.
func (o *output) tail() string {
	o.flush()
	return strings.TrimSpace(strings.ToValidUTF8(string(o.last), "?"))
}
