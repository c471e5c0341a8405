// Package systemdhost provides test hosts that run the real systemd as PID 1.
//
// Like a kind node, a host is a set of namespaces. It has its own processes, mounts, cgroups and
// network, its own /run, /var/lib and /var/log, and a private overlay of /etc. All other files are
// shared with the outer host. Binaries therefore run as units with their default paths and ports,
// and several hosts do not conflict. Only the units that a test writes are run.
//
// The package requires root and an installed systemd, which need not be the outer host's init. A
// Host is not safe for concurrent use.
package systemdhost

import (
	"context"
	"crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// Systemd is the binary that runs as a host's PID 1.
const Systemd = "/lib/systemd/systemd"

// waitTimeout bounds boot and cleanup. It is not a performance assertion.
const waitTimeout = 3 * time.Minute

//go:embed boot.sh
var bootScript string

// A Host is one test host. The zero value with Dir set is a powered-off host.
type Host struct {
	// Dir is an existing directory, outside /var/lib and /var/log, for the files that persist
	// across boots.
	Dir string
	// NetNS is the name of the network namespace to use. Default: a new one with only loopback.
	NetNS string
	// JoinCgroup runs commands in systemd's own cgroup under cgroup v2, where a process from outside
	// cannot move itself into one of the host's cgroups.
	JoinCgroup bool
	// Memory limits the host to that many bytes from its next boot. Default: no limit.
	Memory int64

	cgroups []string      // one directory in each hierarchy
	first   *exec.Cmd     // PID 1; nil while the host is off
	ended   chan struct{} // closed when PID 1 has exited
	pid     string        // systemd's PID in the outer namespace
}

// Path returns the path by which the outer host reaches a file of the running host.
func (h *Host) Path(name string) string { return filepath.Join("/proc", h.pid, "root", name) }

// Write writes a file below /etc or /var/lib of a powered-off host. Units are read from /etc/units.
func (h *Host) Write(name, content string) error {
	file := filepath.Join(h.Dir, name)
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(content), 0o644)
}

// Boot starts the host and waits until its units have started. Call CutPower to clean up, even if
// Boot fails.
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
	// A cgroup namespace is rooted at the cgroup of the process that creates it.
	const join = `for group in $0; do echo $$ >$group/cgroup.procs; done; exec /usr/bin/unshare --cgroup --mount-proc --ipc --uts "$@"`
	cmd := exec.CommandContext(context.WithoutCancel(ctx), "sh", slices.Concat(
		[]string{"-ec", join, strings.Join(h.cgroups, " ")}, network, []string{"sh", "-ec", bootScript, "boot", h.Dir, Systemd},
	)...)
	cmd.Stdout, cmd.Stderr = console, console
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID, Setsid: true, Pdeathsig: syscall.SIGKILL}
	started, ended := make(chan error), make(chan struct{})
	go func() { // CutPower waits for it
		defer close(ended)
		// Pdeathsig is sent when this thread exits, which a goroutine that locks it later could cause.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		_ = cmd.Wait() // it exits only when killed
	}()
	if err := <-started; err != nil {
		return fmt.Errorf("boot the host: %w", err)
	}
	h.first, h.pid, h.ended = cmd, strconv.Itoa(cmd.Process.Pid), ended
	if err := h.awaitSystemd(ctx); err != nil {
		return fmt.Errorf("boot the host: %w\n%s", err, h.Logs())
	}
	return nil
}

// prepare writes the minimal configuration that systemd needs.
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
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for retry.Sleep(ctx, 50*time.Millisecond) {
		name, err := os.ReadFile("/proc/" + h.pid + "/comm")
		if err != nil {
			return fmt.Errorf("PID 1 has exited: %w", err)
		}
		// Until the boot script has finished, /run may be that of an outer host that runs systemd.
		if string(name) != "systemd\n" {
			continue
		}
		if _, err := h.Run(ctx, "systemctl", "start", "multi-user.target"); err == nil {
			return nil
		}
	}
	return ctx.Err()
}

// Command returns a command that runs in the host, in this process's working directory.
func (h *Host) Command(ctx context.Context, argv ...string) *exec.Cmd {
	dir, _ := os.Getwd() // on failure, nsenter reports the error
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--target", h.pid, "--all", "--wdns=" + dir, "--"}, argv...)...)
	if !h.JoinCgroup || len(h.cgroups) != 1 {
		return cmd
	}
	// With a bare name, BusyBox's shell would run its own nsenter.
	const join = `echo $$ >"$0/init.scope/cgroup.procs"; exec "$@"`
	return exec.CommandContext(ctx, "sh", append([]string{"-ec", join, h.cgroups[0], cmd.Path}, cmd.Args[1:]...)...)
}

// Run runs a command in the host and returns its output, which any error also includes.
func (h *Host) Run(ctx context.Context, argv ...string) (string, error) {
	cmd := h.Command(ctx, argv...)
	cmd.WaitDelay = 30 * time.Second // cancellation kills nsenter, but its child holds the pipe
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", strings.Join(argv, " "), err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// NetNSPath returns the path of the running host's network namespace.
func (h *Host) NetNSPath() string { return filepath.Join("/proc", h.pid, "ns/net") }

// Dial connects to an IP address from the host's network namespace.
func (h *Host) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return testenv.DialIn(h.NetNSPath())(ctx, network, address)
}

// Logs returns the end of the logs of systemd and of each service.
func (h *Host) Logs() string {
	const tailSize = 12 << 10
	var all strings.Builder
	files, _ := filepath.Glob(filepath.Join(h.Dir, "var/log/*.log")) // the pattern is valid
	for _, file := range files {
		text, err := os.ReadFile(file)
		fmt.Fprintf(&all, "== %s (%v)\n%s\n", filepath.Base(file), err, text[max(0, len(text)-tailSize):])
	}
	return all.String()
}

// CutPower kills all of the host's processes at once, which also releases its mounts. Only Dir
// remains; the host can boot again.
func (h *Host) CutPower(ctx context.Context) error {
	if h.first != nil {
		_ = h.first.Process.Kill() // it may have exited already; either way the kernel kills the other processes
		h.awaitEnd()
		h.first = nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), waitTimeout)
	defer cancel()
	for {
		err := removeCgroups(h.cgroups)
		if err == nil || !retry.Sleep(ctx, 50*time.Millisecond) { // busy until all have died
			return err
		}
	}
}

// awaitEnd waits for a killed host to exit, thawing its cgroups meanwhile. runc freezes a cgroup
// while it sets limits, and under cgroup v1 a frozen process survives SIGKILL.
func (h *Host) awaitEnd() {
	thaw := func(path string, _ fs.DirEntry, _ error) error {
		if filepath.Base(path) == "freezer.state" {
			_ = os.WriteFile(path, []byte("THAWED"), 0) // the cgroup may have been removed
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

// makeCgroups creates the host's cgroup in every hierarchy.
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
	return h.limitMemory()
}

func (h *Host) limitMemory() error {
	if h.Memory == 0 {
		return nil
	}
	for _, group := range h.cgroups {
		for _, name := range []string{"memory.max", "memory.limit_in_bytes"} {
			file := filepath.Join(group, name)
			if _, err := os.Stat(file); err == nil {
				return os.WriteFile(file, strconv.AppendInt(nil, h.Memory, 10), 0)
			}
		}
	}
	return errors.New("no cgroup hierarchy has the memory controller")
}

// inherit gives a cgroup the resources of its hierarchy: CPUs and memory nodes in the v1 cpuset,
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

// removeCgroups removes cgroups recursively.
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
