package runtimehost

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// hashVariable is the environment variable that records the configuration hash of a running
// containerd.
const hashVariable = "HOLDFAST_CONTAINERD_HASH"

// A process is referenced by a pidfd, so PID reuse cannot confuse it with another. It need not be a
// child.
type process struct {
	pid int
	fd  *os.File
}

// openProcess opens the process that currently has the given PID.
func openProcess(pid int) (*process, error) {
	fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("open process %d: %w", pid, err)
	}
	return &process{pid, os.NewFile(uintptr(fd), "pidfd")}, nil
}

func (p *process) close() error { return p.fd.Close() }

// wait returns nil when the process exits, or an error if p is closed first.
func (p *process) wait() error {
	rc, err := p.fd.SyscallConn()
	if err != nil {
		return err
	}
	err = rc.Read(func(fd uintptr) bool {
		// A pidfd becomes readable when its process exits.
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return n > 0 || err != nil && !errors.Is(err, unix.EINTR)
	})
	if err == nil {
		reap(p.pid)
	}
	return err
}

// reap reaps pid if it is a child of this process. init reaps any other.
func reap(pid int) {
	_, _ = unix.Wait4(pid, nil, unix.WNOHANG, nil)
}

func (p *process) signal(sig syscall.Signal) error {
	err := pidfdSignal(p.fd, sig)
	if errors.Is(err, unix.ESRCH) {
		return nil // already exited
	}
	return err
}

func pidfdSignal(fd *os.File, sig syscall.Signal) error {
	rc, err := fd.SyscallConn()
	if err != nil {
		return err
	}
	var sent error
	err = rc.Control(func(fd uintptr) { sent = unix.PidfdSendSignal(int(fd), sig, nil, 0) })
	return errors.Join(err, sent)
}

// stop sends SIGTERM, then SIGKILL after timeout or when ctx is done. It closes p.
func (p *process) stop(ctx context.Context, timeout time.Duration) error {
	ended := make(chan error, 1) // buffered so that the goroutine never blocks
	go func() { ended <- p.wait() }()
	if err := p.signal(syscall.SIGTERM); err != nil {
		return errors.Join(err, p.close(), <-ended)
	}
	select {
	case err := <-ended:
		return errors.Join(err, p.close())
	case <-time.After(timeout):
	case <-ctx.Done():
	}
	if err := p.signal(syscall.SIGKILL); err != nil {
		return errors.Join(err, p.close(), <-ended)
	}
	select {
	case err := <-ended:
		return errors.Join(err, p.close())
	case <-time.After(killTimeout): // probably in uninterruptible sleep on a disk
		err := fmt.Errorf("process %d still exists %s after SIGKILL", p.pid, killTimeout)
		err = errors.Join(err, p.close())
		if waited := <-ended; !errors.Is(waited, os.ErrClosed) { // closing p ends the wait
			err = errors.Join(err, waited)
		}
		return err
	}
}

// kill sends SIGKILL without waiting for the process to exit.
func (p *process) kill() error { return p.signal(syscall.SIGKILL) }

// adopt returns this instance's running containerd if it can be reused, or nil. It stops any other.
func (h *Host) adopt(ctx context.Context, hash string) (*process, error) {
	found, err := h.cfg.findContainerd()
	if err != nil {
		return nil, err
	}
	var keep *process
	for _, p := range found {
		why := h.whyReplace(ctx, p, hash)
		if why == "" && keep == nil {
			keep = p
			continue
		}
		h.cfg.Log.Info("replacing the running container runtime", "pid", p.pid, "reason", why)
		h.cfg.Progress("stopping the old container runtime")
		if err := p.stop(ctx, h.stopTimeout); err != nil {
			return nil, fmt.Errorf("stop the old containerd: %w", err)
		}
	}
	if keep != nil {
		h.cfg.Log.Info("adopted the running container runtime", "pid", keep.pid)
	}
	return keep, nil
}

// whyReplace returns the reason that the containerd p cannot be reused, or "".
func (h *Host) whyReplace(ctx context.Context, p *process, hash string) string {
	environ, err := os.ReadFile(procPath(p.pid, "environ"))
	if err != nil {
		return err.Error()
	}
	if !slices.Contains(strings.Split(string(environ), "\x00"), hashVariable+"="+hash) {
		return "its configuration or binary has changed"
	}
	conn, err := h.connect()
	if err != nil {
		return err.Error()
	}
	err = awaitReady(ctx, conn, h.probeTimeout)
	if err := errors.Join(err, conn.Close()); err != nil {
		return "not responding: " + err.Error()
	}
	return ""
}

// start starts containerd in its own session, so that it outlives this process.
func (h *Host) start(hash string) (*process, error) {
	h.cfg.Progress("starting the container runtime")
	if err := rotateLog(h.cfg.logFile(), maxLogSize); err != nil {
		return nil, err
	}
	log, err := os.OpenFile(h.cfg.logFile(), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	null, err := os.Open(os.DevNull)
	if err != nil {
		return nil, err
	}
	defer null.Close()
	binary := h.cfg.binary("containerd")
	started, err := os.StartProcess(binary, []string{binary, "--config", h.cfg.configFile()}, &os.ProcAttr{
		Dir:   "/",
		Env:   append(h.cfg.environ(os.Environ()), hashVariable+"="+hash),
		Files: []*os.File{null, log, log},
		Sys:   &syscall.SysProcAttr{Setsid: true},
	})
	if err != nil {
		return nil, err
	}
	p, err := openProcess(started.Pid)
	if err != nil { // it could be neither supervised nor adopted
		errKill := started.Kill()
		_, errWait := started.Wait()
		return nil, errors.Join(err, errKill, errWait)
	}
	return p, started.Release()
}

// environ derives containerd's environment from base. It adds the proxy settings, removes the
// variables of the service manager and of the login session, which containerd outlives, and extends
// PATH so that the CNI plugins find iptables. Unless GOGC is set, it halves the heap's headroom.
func (c Config) environ(base []string) []string {
	base = c.Proxy.Environ(base)
	path := "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	var env []string
	if !slices.ContainsFunc(base, func(entry string) bool { return strings.HasPrefix(entry, "GOGC=") }) {
		env = append(env, "GOGC=50")
	}
	for _, entry := range base {
		name, value, _ := strings.Cut(entry, "=")
		switch name {
		case "NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "LISTEN_FDS", "LISTEN_PID", "LISTEN_FDNAMES", "XDG_RUNTIME_DIR", hashVariable:
		case "PATH":
			path = value + ":" + path
		default:
			env = append(env, entry)
		}
	}
	return append(env, "PATH="+c.RuntimeDir+":"+path)
}

// findContainerd returns the running containerd processes that use this instance's configuration
// file. There are several only if agents raced.
func (c Config) findContainerd() ([]*process, error) {
	return find(func(argv []string) bool {
		return filepath.Base(argv[0]) == "containerd" && hasFlag(argv, "--config", c.configFile())
	})
}

// findShims returns the running shims that use this instance's socket.
func (c Config) findShims() ([]*process, error) {
	return find(func(argv []string) bool {
		return strings.HasPrefix(filepath.Base(argv[0]), "containerd-shim") && hasFlag(argv, "-address", c.socket())
	})
}

// hasFlag reports whether name is followed by value in argv.
func hasFlag(argv []string, name, value string) bool { return flagOf(argv, name) == value }

// find returns the processes in this PID namespace whose arguments match. Other namespaces are
// excluded because a container may run its own Holdfast with the same paths.
func find(match func(argv []string) bool) ([]*process, error) {
	pids, err := allPIDs()
	if err != nil {
		return nil, err
	}
	var found []*process
	for _, pid := range pids {
		if !matches(pid, match) {
			continue
		}
		p, err := openProcess(pid)
		if !matches(pid, match) { // it has exited or called exec, or the PID was reused
			if err == nil {
				_ = p.close()
			}
			continue
		}
		if err != nil {
			for _, p := range found {
				_ = p.close()
			}
			return nil, err
		}
		found = append(found, p)
	}
	return found, nil
}

func matches(pid int, match func(argv []string) bool) bool {
	data, err := os.ReadFile(procPath(pid, "cmdline"))
	if err != nil || len(data) == 0 { // exited, or a zombie
		return false
	}
	return match(strings.Split(strings.TrimRight(string(data), "\x00"), "\x00")) && sameNamespace(pid) && hasExeced(pid)
}

// hasExeced reports whether a process has called exec since it was forked. Until then it shows the
// arguments of its parent.
func hasExeced(pid int) bool {
	const flagsField, forkNoExec = 6, 0x40 // counted from the state; PF_FORKNOEXEC
	stat, err := os.ReadFile(procPath(pid, "stat"))
	rest, _ := afterLast(string(stat), ")")
	fields := strings.Fields(rest)
	if err != nil || len(fields) <= flagsField {
		return false // exited
	}
	flags, err := strconv.ParseUint(fields[flagsField], 10, 64)
	return err == nil && flags&forkNoExec == 0
}

func sameNamespace(pid int) bool {
	self, err1 := os.Readlink("/proc/self/ns/pid")
	other, err2 := os.Readlink(procPath(pid, "ns/pid"))
	return err1 == nil && err2 == nil && self == other
}

func allPIDs() ([]int, error) {
	proc, err := os.Open("/proc")
	if err != nil {
		return nil, err
	}
	names, err := proc.Readdirnames(-1)
	if err := errors.Join(err, proc.Close()); err != nil {
		return nil, err
	}
	var pids []int
	for _, name := range names {
		if pid, err := strconv.Atoi(name); err == nil && pid != os.Getpid() {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

func procPath(pid int, name string) string { return filepath.Join("/proc", strconv.Itoa(pid), name) }
