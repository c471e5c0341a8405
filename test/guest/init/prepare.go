package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/guest/wire"
)

// environment is the base environment of commands.
var environment = []string{"PATH=/usr/local/bin:/bin:/sbin:/opt/holdfast", "HOME=/root", "TERM=linux", "LANG=C.UTF-8"}

// prepare does the setup that must precede everything else.
func prepare(ctx context.Context) error {
	if err := leaveRootfs(); err != nil {
		return fmt.Errorf("leave the kernel's root: %w", err)
	}
	for _, m := range []struct {
		target, fs string
		flags      uintptr
		data       string
	}{
		{"/proc", "proc", unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC, ""},
		{"/sys", "sysfs", unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC, ""},
		{"/dev", "devtmpfs", unix.MS_NOSUID, "mode=0755"},
		{"/dev/pts", "devpts", unix.MS_NOSUID | unix.MS_NOEXEC, "mode=0620,ptmxmode=0666"},
		{"/dev/shm", "tmpfs", unix.MS_NOSUID | unix.MS_NODEV, "mode=1777"},
		{"/dev/mqueue", "mqueue", unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC, ""},
		{"/run", "tmpfs", unix.MS_NOSUID | unix.MS_NODEV, "mode=0755"},
		{"/tmp", "tmpfs", unix.MS_NOSUID | unix.MS_NODEV, "mode=1777"},
		{"/sys/fs/cgroup", "cgroup2", unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC, "nsdelegate"},
		{"/sys/kernel/security", "securityfs", unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC, ""},
	} {
		err := os.MkdirAll(m.target, 0o755)
		if err == nil {
			err = unix.Mount(m.fs, m.target, m.fs, m.flags, m.data)
		}
		if err != nil {
			return fmt.Errorf("mount %s: %w", m.target, err)
		}
	}
	if err := os.WriteFile("/proc/sys/kernel/modprobe", []byte("/bin/modprobe"), 0o644); err != nil {
		return err
	}
	for _, module := range []string{"virtio_pci", "virtio_blk", "virtio_console", "virtio_rng", "overlay", "loop", "dm_mod", "nfs"} {
		if err := runOnConsole(ctx, "modprobe", module); err != nil {
			return err
		}
	}
	if err := errors.Join(runOnConsole(ctx, "hostname", "guest"), runOnConsole(ctx, "ip", "link", "set", "lo", "up")); err != nil {
		return err
	}
	return disks(ctx)
}

// leaveRootfs mounts a new root on top of the kernel's initial rootfs, from which pivot_root, and
// so every container, would fail.
func leaveRootfs() error {
	if err := os.MkdirAll("/root.new", 0o755); err != nil {
		return err
	}
	if err := unix.Mount("/", "/root.new", "", unix.MS_BIND, ""); err != nil {
		return err
	}
	if err := unix.Chdir("/root.new"); err != nil {
		return err
	}
	if err := unix.Mount(".", "/", "", unix.MS_MOVE, ""); err != nil {
		return err
	}
	if err := unix.Chroot("."); err != nil {
		return err
	}
	return unix.Chdir("/")
}

// disks mounts the disks named on the kernel command line, formatting those that are blank.
func disks(ctx context.Context) error {
	parameters, err := os.ReadFile("/proc/cmdline")
	if err != nil {
		return err
	}
	list, err := wire.ParseDisks(string(parameters))
	if err != nil {
		return err
	}
	for i, disk := range list {
		device := fmt.Sprintf("/dev/vd%c", 'a'+i)
		if err := mount(ctx, device, disk); err != nil {
			return fmt.Errorf("disk %s: %w", device, err)
		}
	}
	return nil
}

func mount(ctx context.Context, device string, disk wire.Disk) error {
	if disk.FS == "" {
		return nil
	}
	blank, err := isBlank(device)
	if err != nil {
		return err
	}
	if blank {
		args := append([]string{"mkfs." + disk.FS, "-q"}, disk.MkfsArgs...)
		if err := runOnConsole(ctx, append(args, device)...); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(disk.Mount, 0o755); err != nil {
		return err
	}
	options := disk.Options
	if options == "" {
		options = "defaults"
	}
	return runOnConsole(ctx, "mount", "-t", disk.FS, "-o", options, device, disk.Mount)
}

// isBlank reports whether the disk's first 128 KiB, where every file system has its signature, are
// zero.
func isBlank(device string) (bool, error) {
	f, err := os.Open(device)
	if err != nil {
		return false, err
	}
	defer f.Close()
	head := make([]byte, 128<<10)
	if _, err := io.ReadFull(f, head); err != nil {
		return false, err
	}
	return bytes.Equal(head, make([]byte, len(head))), nil
}

// runOnConsole runs a command with its output on the console. PATH is not set yet.
func runOnConsole(ctx context.Context, argv ...string) error {
	cmd := exec.CommandContext(ctx, filepath.Join("/bin", argv[0]), argv[1:]...)
	cmd.Env = environment
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w", strings.Join(argv, " "), err)
	}
	return nil
}

// alone reports whether only PID 1, this process and kernel threads remain.
func alone() bool {
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	return !slices.ContainsFunc(dirs, func(dir string) bool {
		pid := filepath.Base(dir)
		if pid == "1" || pid == fmt.Sprint(os.Getpid()) {
			return false
		}
		line, err := os.ReadFile(filepath.Join(dir, "cmdline"))
		return err == nil && len(line) > 0 // a kernel thread has none
	})
}
