// Command init is the init process of the virtual machine. It mounts the standard file systems,
// loads kernel modules, prepares the disks, and runs the commands that the test requests.
//
// It consists of two processes: PID 1 only reaps orphans, and its child, the worker, does the rest.
// In a Debian machine systemd is PID 1 and runs only the worker, with --service.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

func main() {
	ctx := context.Background()
	var err error
	switch {
	case os.Getpid() == 1:
		err = first(ctx)
	case slices.Contains(os.Args, "--service"):
		// systemd restarts the service until udev has loaded the port's driver.
		if err := serve(ctx, rebootSystemd); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	default:
		err = work(ctx)
	}
	fmt.Fprintln(os.Stderr, "init:", err)
	// After a fatal error, stop the machine: that is what the test waits for.
	_ = unix.Reboot(unix.LINUX_REBOOT_CMD_RESTART)
}

// first prepares the machine, starts the worker and then only reaps processes.
func first(ctx context.Context) error {
	signal.Ignore(syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM)
	if err := prepare(ctx); err != nil {
		return err
	}
	worker := exec.CommandContext(ctx, "/init")
	worker.Env = environment
	worker.Stdin, worker.Stdout, worker.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := worker.Start(); err != nil {
		return err
	}
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, 0, nil)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return fmt.Errorf("collect processes: %w", err)
		case pid == worker.Process.Pid:
			return fmt.Errorf("the worker exited: %v", status)
		}
	}
}

// reboot stops the machine gracefully, as a distribution's shutdown does.
func reboot(ctx context.Context) error {
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		// Signal all processes but this one and PID 1. Those that do not exit in time are killed.
		_ = syscall.Kill(-1, sig)
		for range 100 {
			if alone() {
				break
			}
			time.Sleep(100 * time.Millisecond)
		}
	}
	unix.Sync()
	// Innermost first; mounts that are still busy were synced above.
	out, err := exec.CommandContext(ctx, "/bin/umount", "-a", "-r").CombinedOutput()
	if err != nil {
		fmt.Printf("init: umount: %v: %s\n", err, out)
	}
	return unix.Reboot(unix.LINUX_REBOOT_CMD_RESTART)
}

// rebootSystemd starts systemd's shutdown.
func rebootSystemd(ctx context.Context) error {
	return runOnConsole(ctx, "systemctl", "start", "--no-block", "--job-mode=replace-irreversibly", "reboot.target")
}
