package supervisor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance/lastrun"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
	"github.com/holdfast-dev/holdfast/internal/standalone"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
)

// startInBackground starts a stopped node. If the command has no flags of its own, it uses the init
// process of the node's container (see [Init]), or the node's unit if the unit has the node's flags.
// Otherwise it starts a detached process. cfg must be complete.
func (s Supervisor) startInBackground(ctx context.Context, cfg nodeconfig.Config, f *upflags.Flags) error {
	if err := checkUnitStopped(ctx, cfg.RootDir); err != nil {
		return err
	}
	in, err := instance.Open(cfg.RootDir)
	if err != nil {
		return s.detach(ctx, cfg, f, os.Environ()) // The new process creates the node, or reports the error.
	}

	hasOwnFlags := len(f.Given()) > 0 || f.Verbose
	initPID := initOf(in)
	if initPID != 0 && !hasOwnFlags {
		return s.startInContainer(ctx, in, initPID)
	}
	unit := bootUnit(ctx, in)
	if unit != "" && !hasOwnFlags && hasFlags(ctx, unit, cfg.Invocation.Flags) {
		fmt.Fprintf(s.Out, "starting %s\n", unit)
		return s.restartUnit(ctx, in, unit)
	}

	if err := s.detach(ctx, cfg, f, os.Environ()); err != nil {
		return err
	}
	if unit == "" {
		return nil
	}
	fmt.Fprintf(s.Err, "Warning: the node runs outside %s, which has its own flags and starts it with those after a reboot. "+
		"Put yours into HOLDFAST_ARGS in /etc/default/holdfast, then run %q and %q\n", unit, in.DownCommand(), shellword.Command("systemctl start", string(unit)))
	return nil
}

// detach runs "holdfast up" with f's flags and the environment env in a new session, shows its
// progress, and returns when the node is ready or has failed. The node's output goes to
// <root-dir>/logs/up.out and its log to <root-dir>/logs/holdfast.log. cfg must be complete.
func (s Supervisor) detach(ctx context.Context, cfg nodeconfig.Config, f *upflags.Flags, env []string) error {
	start := time.Now()
	if err := doctor.Preflight(inspect.HostConfig(cfg)); err != nil { // The host is checked before anything is created.
		return err
	}

	unix.Umask(0o022)
	standalone.ReleaseReserve(cfg.RootDir) // On a full disk, this frees the space for the files below.
	logs := filepath.Join(cfg.RootDir, "logs")
	if err := os.MkdirAll(logs, 0o755); err != nil {
		return fmt.Errorf("create the log directory: %w", err)
	}
	out, err := os.Create(filepath.Join(logs, "up.out"))
	if err != nil {
		return err
	}
	defer out.Close()
	log, err := os.OpenFile(LogPath(cfg.RootDir), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o640)
	if err != nil {
		return err
	}
	defer log.Close()

	self, err := os.Executable()
	if err != nil {
		return err
	}
	args := append([]string{"up", "--detached", "--root-dir", cfg.RootDir}, f.Given()...)
	if f.Rollback {
		args = append(args, "--rollback")
	}
	if f.Verbose {
		args = append(args, "--verbose")
	}

	// The child outlives this command, so it must not inherit its cancellation.
	child := exec.CommandContext(context.WithoutCancel(ctx), self, args...)
	child.Stdout = out
	child.Stderr = log
	child.Env = env
	child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := child.Start(); err != nil {
		return fmt.Errorf("start the node: %w", err)
	}

	ended := make(chan error, 1)
	go func() { ended <- child.Wait() }()
	if err := s.follow(ctx, cfg.RootDir, out.Name(), child.Process.Pid, ended); err != nil {
		return err
	}
	in, err := instance.Open(cfg.RootDir)
	if err != nil {
		return err
	}
	if !f.Rollback {
		s.Detached(in, cfg, time.Since(start))
	}
	return nil
}

// LogPath is the log of a node that runs in the background.
func LogPath(root string) string { return filepath.Join(root, "logs", "holdfast.log") }

// follow copies the file output, to which the child process pid writes, until the node is ready or the
// child exits.
func (s Supervisor) follow(ctx context.Context, root, output string, pid int, ended <-chan error) error {
	progress, err := os.Open(output)
	if err != nil {
		return err
	}
	defer progress.Close()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case err := <-ended:
			_, errCopy := io.Copy(s.Out, progress)
			return errors.Join(startupError(root, pid, err), errCopy)
		case <-ctx.Done():
			return ctx.Err()
		}

		// Readiness is checked before the copy, so that the copy includes every step up to it.
		ready, failure := checkReady(ctx, root, pid)
		if _, err := io.Copy(s.Out, progress); err != nil {
			return err
		}
		if ready || failure != nil {
			return failure
		}
	}
}

// startupError says why the process pid exited before the node in root was ready.
func startupError(root string, pid int, exit error) error {
	r, ok := lastrun.Read(root)
	if ok && r.PID == pid && r.End == lastrun.Failed {
		return fmt.Errorf("the node exited during startup: %s\nIts log is %s", r.Error, LogPath(root))
	}
	if exit == nil {
		return errors.New("the node was stopped during startup")
	}
	return fmt.Errorf("the node exited during startup: %w; the last lines of its log:\n%s", exit, tail(LogPath(root), 2048))
}

// checkReady reports whether the process pid runs the node in root and is ready. It returns an error
// if that process will never be ready.
func checkReady(ctx context.Context, root string, pid int) (bool, error) {
	in, err := instance.Open(root)
	if err != nil {
		return false, nil // the agent has not created the node yet
	}
	report, err := queryAgent(ctx, in)
	if err != nil || report.PID != pid {
		return false, nil // the agent does not respond yet
	}
	return report.Ready, storeDamage(report)
}

// tail returns about the last n bytes of a file.
func tail(path string, n int64) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.Size() > n {
		if _, err := f.Seek(-n, io.SeekEnd); err != nil {
			return ""
		}
	}
	text, err := io.ReadAll(f)
	if err != nil {
		return ""
	}
	return string(text)
}
