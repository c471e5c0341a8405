package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	cgroupRoot = "/sys/fs/cgroup"
	// leafCgroup receives the processes of the container's own cgroup.
	leafCgroup = "init"
	// moveAttempts bounds the race with processes that fork, or that Docker or Podman starts meanwhile.
	moveAttempts = 20
)

// HasCrowdedCgroup reports whether the top of the cgroup v2 hierarchy is a container's cgroup that has
// processes. Unlike a host's root cgroup, such a cgroup cannot pass controllers on to its children.
func HasCrowdedCgroup() bool {
	isNested := exists(filepath.Join(cgroupRoot, "cgroup.type")) // a host's root cgroup has no type
	return isNested && readText(filepath.Join(cgroupRoot, "cgroup.procs")) != ""
}

// DelegateCgroup makes the controllers of a container's cgroup available to pods, by moving its processes
// into a leaf. It does nothing on a host, on cgroup v1, or where an init system has done the same.
func DelegateCgroup() error {
	if !HasCrowdedCgroup() {
		return nil
	}
	leaf := filepath.Join(cgroupRoot, leafCgroup)
	if err := os.Mkdir(leaf, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	controllers := strings.Fields(readText(filepath.Join(cgroupRoot, "cgroup.controllers")))
	enable := []byte("+" + strings.Join(controllers, " +"))

	var err error
	for range moveAttempts {
		if err := moveProcesses(cgroupRoot, leaf); err != nil {
			return err
		}
		err = os.WriteFile(filepath.Join(cgroupRoot, "cgroup.subtree_control"), enable, 0)
		if !errors.Is(err, unix.EBUSY) {
			break
		}
	}
	return err
}

func moveProcesses(from, to string) error {
	for pid := range strings.FieldsSeq(readText(filepath.Join(from, "cgroup.procs"))) {
		if pid == "0" {
			continue // a process outside this PID namespace
		}
		err := os.WriteFile(filepath.Join(to, "cgroup.procs"), []byte(pid), 0)
		if err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("move process %s: %w", pid, err)
		}
	}
	return nil
}

// ShareMounts makes all mounts shared, as systemd does on a host, so that pods can use mount propagation.
// Nothing propagates to the host unless Docker or Podman was configured for that.
func ShareMounts() error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SHARED, ""); err != nil {
		return &fs.PathError{Op: "share", Path: "/", Err: err}
	}
	return nil
}

// EnsureTmpfs mounts a tmpfs on a directory unless it is on one. The /run of a container is part of its
// disk, and so survives a restart with the sockets and address leases of processes that are gone.
func EnsureTmpfs(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	if stat.Type == unix.TMPFS_MAGIC {
		return nil
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=755"); err != nil {
		return &fs.PathError{Op: "mount a tmpfs on", Path: dir, Err: err}
	}
	return nil
}

// AllowDevices removes the options nodev and nosuid from a mount point. Podman sets them on its volumes,
// and the root filesystems of pods would inherit them.
func AllowDevices(dir string) error {
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	if stat.Flags&(unix.ST_NODEV|unix.ST_NOSUID) == 0 {
		return nil
	}
	retained := uintptr(stat.Flags) & (unix.MS_RDONLY | unix.MS_NOEXEC) // they have the values of ST_RDONLY and ST_NOEXEC
	if err := unix.Mount("", dir, "", unix.MS_REMOUNT|unix.MS_BIND|retained, ""); err != nil {
		return &fs.PathError{Op: "remount", Path: dir, Err: err}
	}
	return nil
}

// CanLowerOOMScore tests whether this process may protect others from the OOM killer. Its
// capabilities do not show that: in a user namespace it has CAP_SYS_RESOURCE, and the kernel
// rejects the write nevertheless.
func CanLowerOOMScore() bool {
	const file, lowest = "/proc/self/oom_score_adj", -999
	old, err := strconv.Atoi(readText(file))
	if err != nil {
		return false
	}
	// A process may always return to a score that it has inherited, so the test uses a lower score.
	probe := max(min(lowest, old-1), -1000)
	if err := os.WriteFile(file, []byte(strconv.Itoa(probe)), 0); err != nil {
		return false
	}
	_ = os.WriteFile(file, []byte(strconv.Itoa(old)), 0) // raising it cannot fail
	return true
}
