// Package isolated runs a program on a host of its own: in new network, mount, PID, UTS, IPC and
// cgroup namespaces. There a node can use its default paths, ports and cgroups, and every process in
// /proc belongs to it. The kernel removes its processes, mounts and firewall rules with the namespaces,
// however the program ends.
package isolated

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
)

// Name and Address are set by host.sh.
const (
	Name    = "bench"
	Address = "192.0.2.2"
)

//go:embed host.sh
var hostScript string

// A Host is the directory and the cgroup of an isolated host.
type Host struct {
	// Dir is the program's working directory. Its subdirectory lib is the host's /var/lib.
	Dir string
	// Cgroup is the path of the cgroup of all its processes, and CgroupDirs are its directories, one in
	// each hierarchy.
	Cgroup     string
	CgroupDirs []string
}

// New creates a Host. The caller calls Remove.
func New() (*Host, error) {
	// Not in /tmp, which may be a tmpfs: disk writes are measured.
	dir, err := os.MkdirTemp("/var/tmp", "holdfast-bench-")
	if err != nil {
		return nil, err
	}
	h := &Host{Dir: dir, Cgroup: "/" + filepath.Base(dir)}
	h.CgroupDirs, err = createCgroups(filepath.Base(dir))
	if err != nil {
		return nil, errors.Join(err, h.Remove())
	}
	return h, nil
}

// Command returns the command that runs a program on the host, with further environment variables. A
// Host can run one command.
func (h *Host) Command(ctx context.Context, program string, env ...string) *exec.Cmd {
	// A cgroup namespace is rooted at the cgroup in which it is created.
	const enter = `for cgroup in "${@:4}"; do echo 0 >"$cgroup/cgroup.procs"; done; exec unshare --cgroup bash -euc "$1" host.sh "$2" "$3"`
	cmd := exec.CommandContext(ctx, "bash", append([]string{"-euc", enter, "enter", hostScript, h.Dir, program}, h.CgroupDirs...)...)
	cmd.Env = append([]string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=" + h.Dir}, env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC,
		Pdeathsig:  syscall.SIGKILL,
		Setpgid:    true,
	}
	return cmd
}

// Remove removes the cgroups and the directory, once the command has ended.
func (h *Host) Remove() error {
	return errors.Join(removeCgroups(h.CgroupDirs), os.RemoveAll(h.Dir))
}

// createCgroups creates a cgroup in every hierarchy. It returns their directories, also with an
// error.
func createCgroups(name string) (dirs []string, err error) {
	roots := []string{"/sys/fs/cgroup/cgroup.procs"}
	if _, err := os.Stat(roots[0]); err != nil {
		if roots, err = filepath.Glob("/sys/fs/cgroup/*/cgroup.procs"); err != nil {
			return nil, err
		}
	}
	for _, procs := range roots {
		root := filepath.Dir(procs)
		if _, err := os.Readlink(root); err == nil {
			continue // an alias, such as cpu for cpu,cpuacct
		}
		dir := filepath.Join(root, name)
		if err := os.Mkdir(dir, 0o755); err != nil {
			return dirs, fmt.Errorf("create a cgroup: %w", err)
		}
		dirs = append(dirs, dir)
		// A new cpuset of cgroup v1 is empty, and accepts no process.
		for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
			data, err := os.ReadFile(filepath.Join(root, file))
			if err == nil {
				err = os.WriteFile(filepath.Join(dir, file), data, 0o600)
			}
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return dirs, fmt.Errorf("create a cgroup: %w", err)
			}
		}
	}
	return dirs, nil
}

// removeCgroups removes empty cgroups with their descendants.
func removeCgroups(roots []string) error {
	var dirs []string
	var errs []error
	for _, root := range roots {
		errs = append(errs, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		}))
	}
	for _, dir := range slices.Backward(dirs) {
		errs = append(errs, os.Remove(dir))
	}
	return errors.Join(errs...)
}
