// Package systemdhost is a host for tests whose first process is the real systemd.
//
// It is a set of namespaces, as a node of kind is: its processes, mounts, cgroups and
// network are its own, and so are /run, /var/lib, /var/log and what is written to /etc.
// All other files are the machine's. So programs run there with their default paths
// and ports, as units, and several hosts do not meet. Only units that a test writes run.
//
// It needs root, and systemd's programs installed; the machine need not have booted
// by them. A Host is for one goroutine at a time.
package systemdhost

import (
	"context"
	"crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// Systemd is the program that becomes a host's first process.
const Systemd = "/lib/systemd/systemd"

// patience bounds a boot. It is no measure of speed.
const patience = 3 * time.Minute

//go:embed boot.sh
var bootScript string

// A Host is one host. Its zero value with Dir set is one that is off.
type Host struct {
	// Dir is an existing folder for what outlives a boot, outside /var/lib and /var/log.
	Dir string
	// NetNS is the name of the network namespace to use. Default: a new one with
	// loopback alone.
	NetNS string

	cgroups []string      // folders, one in each hierarchy
	first   *exec.Cmd     // the first process; nil: the host is off
	ended   chan struct{} // closed when that has ended
	pid     string        // systemd's, as the machine counts
}

// Path returns where the machine sees a file of the running host.
func (h *Host) Path(name string) string { return filepath.Join("/proc", h.pid, "root", name) }

// Write writes a file below /etc or /var/lib of a host that is off. Units are read
// from /etc/units.
func (h *Host) Write(name, content string) error {
	file := filepath.Join(h.Dir, name)
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(content), 0o644)
}

// Boot starts the host and waits until its units have started. Whatever it returns,
// CutPower cleans up.
func (h *Host) Boot(ctx context.Context) error {
	if err := errors.Join(h.prepare(), h.makeCgroups()); err != nil {
		return fmt.Errorf("prepare the host: %w", err)
	}
	console, err := os.OpenFile(filepath.Join(h.Dir, "var/log/console.log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer console.Close()
	network := []string{"--net"}
	if h.NetNS != "" {
		network = []string{"nsenter", "--net=/run/netns/" + h.NetNS}
	}
	// A cgroup namespace begins where the process that makes it is.
	const join = `for group in $0; do echo $$ >$group/cgroup.procs; done; exec /usr/bin/unshare --cgroup --mount-proc --ipc --uts "$@"`
	cmd := exec.CommandContext(context.WithoutCancel(ctx), "sh", slices.Concat(
		[]string{"-ec", join, strings.Join(h.cgroups, " ")}, network, []string{"sh", "-ec", bootScript, "boot", h.Dir, Systemd},
	)...)
	cmd.Stdout, cmd.Stderr = console, console
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID, Setsid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("boot the host: %w", err)
	}
	h.first, h.pid, h.ended = cmd, strconv.Itoa(cmd.Process.Pid), make(chan struct{})
	go func() { // CutPower waits for it
		_ = cmd.Wait() // it ends by being killed
		close(h.ended)
	}()
	if err := h.awaitSystemd(ctx); err != nil {
		return fmt.Errorf("boot the host: %w\n%s", err, h.Logs())
	}
	return nil
}

// prepare writes the least that systemd needs.
func (h *Host) prepare() error {
	errs := []error{
		h.Write("/etc/resolv.conf", "nameserver 127.0.0.1\n"),
		h.Write("/etc/machine-id", "0123456789abcdef0123456789abcdef\n"),
		h.Write("/etc/units/service.d/log.conf", "[Service]\nStandardOutput=append:/var/log/%N.log\nStandardError=inherit\nTasksMax=infinity\n"),
	}
	for _, target := range []string{"sysinit", "basic", "multi-user"} {
		errs = append(errs, h.Write("/etc/units/"+target+".target", "[Unit]\nAllowIsolate=yes\n"))
	}
	for _, dir := range []string{"work", "var/lib", "var/log"} {
		errs = append(errs, os.MkdirAll(filepath.Join(h.Dir, dir), 0o755))
	}
	return errors.Join(errs...)
}

func (h *Host) awaitSystemd(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for retry.Sleep(ctx, 50*time.Millisecond) {
		name, err := os.ReadFile("/proc/" + h.pid + "/comm")
		if err != nil {
			return fmt.Errorf("its first process has ended: %w", err)
		}
		// Until the script has ended, /run may be that of a machine with systemd.
		if string(name) != "systemd\n" {
			continue
		}
		if _, err := h.Run(ctx, "systemctl", "start", "multi-user.target"); err == nil {
			return nil
		}
	}
	return ctx.Err()
}

// Command returns a command that runs in the host, in this process's working folder.
func (h *Host) Command(ctx context.Context, argv ...string) *exec.Cmd {
	dir, _ := os.Getwd() // without one, nsenter says what is wrong
	return exec.CommandContext(ctx, "nsenter", append([]string{"--target", h.pid, "--all", "--wdns=" + dir, "--"}, argv...)...)
}

// Run runs a command in the host and returns what it printed, which an error has too.
func (h *Host) Run(ctx context.Context, argv ...string) (string, error) {
	out, err := h.Command(ctx, argv...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", strings.Join(argv, " "), err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// Logs returns the last of what systemd and each service have printed.
func (h *Host) Logs() string {
	const most = 12 << 10
	var all strings.Builder
	files, _ := filepath.Glob(filepath.Join(h.Dir, "var/log/*.log")) // the pattern is good
	for _, file := range files {
		text, err := os.ReadFile(file)
		fmt.Fprintf(&all, "== %s (%v)\n%s\n", filepath.Base(file), err, text[max(0, len(text)-most):])
	}
	return all.String()
}

// CutPower kills every process of the host at once, which ends its mounts too. Only
// Dir is left; the host may boot again.
func (h *Host) CutPower(ctx context.Context) error {
	if h.first != nil {
		_ = h.first.Process.Kill() // it may have ended; either way the kernel kills the others
		h.awaitEnd()
		h.first = nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	for {
		err := removeCgroups(h.cgroups)
		if err == nil || !retry.Sleep(ctx, 50*time.Millisecond) { // busy until all have died
			return err
		}
	}
}

// awaitEnd waits for a host that was killed, and thaws its groups meanwhile. runc freezes one
// while it sets limits, and under cgroup v1 a frozen process outlives SIGKILL.
func (h *Host) awaitEnd() {
	thaw := func(path string, _ fs.DirEntry, _ error) error {
		if filepath.Base(path) == "freezer.state" {
			_ = os.WriteFile(path, []byte("THAWED"), 0) // the group may have gone
		}
		return nil
	}
	for {
		select {
		case <-h.ended:
			return
		case <-time.After(time.Second):
		}
		for _, group := range h.cgroups {
			_ = filepath.WalkDir(group, thaw) // thaw returns no error
		}
	}
}

// makeCgroups makes the host's own group in every hierarchy.
func (h *Host) makeCgroups() error {
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return err
	}
	name := "systemdhost" + rand.Text()[:8]
	h.cgroups = nil
	for line := range strings.Lines(string(mounts)) {
		f := strings.Fields(line)
		if !strings.HasPrefix(f[1], "/sys/fs/cgroup") || !strings.HasPrefix(f[2], "cgroup") {
			continue
		}
		group := filepath.Join(f[1], name)
		if err := os.Mkdir(group, 0o755); err != nil {
			return err
		}
		h.cgroups = append(h.cgroups, group)
		if err := inherit(f[1], group); err != nil {
			return err
		}
	}
	return nil
}

// inherit gives a group what its hierarchy has: CPUs and memory nodes in v1's cpuset,
// controllers in v2.
func inherit(top, group string) error {
	var errs []error
	for _, name := range []string{"cpuset.cpus", "cpuset.mems"} {
		if all, err := os.ReadFile(filepath.Join(top, name)); err == nil {
			errs = append(errs, os.WriteFile(filepath.Join(group, name), all, 0))
		}
	}
	if all, _ := os.ReadFile(filepath.Join(top, "cgroup.controllers")); strings.Contains(string(all), "memory") {
		errs = append(errs, os.WriteFile(filepath.Join(top, "cgroup.subtree_control"), []byte("+cpu +cpuset +io +memory +pids"), 0))
	}
	return errors.Join(errs...)
}

// removeCgroups removes groups with all below them.
func removeCgroups(groups []string) error {
	var errs []error
	for _, group := range groups {
		entries, err := os.ReadDir(group)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		var below []string
		for _, e := range entries {
			if e.IsDir() {
				below = append(below, filepath.Join(group, e.Name()))
			}
		}
		errs = append(errs, err, removeCgroups(below), os.Remove(group))
	}
	return errors.Join(errs...)
}
