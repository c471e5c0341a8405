package supervisor

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance/lastrun"
)

const (
	// initVariable contains the PID of the init process, in the environment of its children.
	initVariable = "HOLDFAST_INIT_PID"
	// signalReady notifies the init process that its agent is ready.
	signalReady = unix.SIGUSR1
	// signalStart makes the init process start an agent.
	signalStart = unix.SIGUSR2

	// The backoff between the starts of agents. An agent that has run for stableUptime resets it.
	minStartBackoff = 100 * time.Millisecond
	maxStartBackoff = 30 * time.Second
	stableUptime    = time.Minute
)

// HasInit reports whether this process is a child of [Init.RunNode] or [Init.RunCommand].
func HasInit() bool { return os.Getenv(initVariable) == strconv.Itoa(os.Getppid()) }

// NotifyInit notifies the init process, if there is one, that the node is ready.
func NotifyInit() {
	if HasInit() {
		_ = unix.Kill(os.Getppid(), signalReady) // This fails only if the init process has ended, and with it the container.
	}
}

// An Init is the init process of a container that runs Holdfast: either the container's main process, or
// the command for which its entry script waits. It runs its own command line again in a child process. It
// then does what a host's init system would: it reaps orphans, restarts the agent, and stops the pods at
// the end. The agent cannot reap orphans itself, because it would also collect the exit status of the
// commands that it runs.
type Init struct {
	// Root is the node's root directory, or the one in which a command creates it.
	Root string
	// Err receives the messages of the init process.
	Err io.Writer

	signals    chan os.Signal
	childExits chan os.Signal
}

// begin prepares the container, and starts to receive signals.
func (i *Init) begin() {
	i.signals = make(chan os.Signal, 8) // for a burst of different signals
	i.childExits = make(chan os.Signal, 1)
	signal.Notify(i.signals, unix.SIGTERM, unix.SIGINT, unix.SIGHUP, signalReady, signalStart)
	signal.Notify(i.childExits, unix.SIGCHLD)

	// Without privileges these steps fail, and the child's preflight checks name the remedy.
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
	_ = container.DelegateCgroup()
	if !hasListener(instance.RunRoot) { // the mount would hide a node that the entry script has started before
		_ = container.EnsureTmpfs(instance.RunRoot)
	}
	_ = container.AllowDevices(i.Root)
	_ = container.ShareMounts()
}

// hasListener reports whether a process listens on a socket of any node under runRoot.
func hasListener(runRoot string) bool {
	sockets, _ := filepath.Glob(filepath.Join(runRoot, "*", "*.sock")) // the pattern is valid
	return slices.ContainsFunc(sockets, func(socket string) bool {
		conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket})
		if err != nil {
			return false
		}
		_ = conn.Close() // nothing was written
		return true
	})
}

// spawn starts this program in a process group of its own, which a terminal's Ctrl-C does not reach.
func spawn(args []string, attr *syscall.SysProcAttr) (pid int, err error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	attr.Setpgid = true
	return syscall.ForkExec(self, append([]string{os.Args[0]}, args...), &syscall.ProcAttr{
		Env:   append(os.Environ(), initVariable+"="+strconv.Itoa(os.Getpid())),
		Files: []uintptr{0, 1, 2},
		Sys:   attr,
	})
}

// reap collects all children that have ended, and returns their exit codes by PID.
func reap() map[int]int {
	const killed = 128 // As in a shell, the code of a killed process is this number plus the signal.
	codes := map[int]int{}
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, unix.WNOHANG, nil)
		switch {
		case errors.Is(err, unix.EINTR):
		case pid <= 0:
			return codes
		case status.Signaled():
			codes[pid] = killed + int(status.Signal())
		default:
			codes[pid] = status.ExitStatus()
		}
	}
}

// RunCommand runs the command once, passes signals on to it, and returns its exit code.
func (i *Init) RunCommand() (code int, err error) {
	i.begin()
	_, errTerminal := unix.IoctlGetInt(0, unix.TIOCGPGRP)
	hasTerminal := errTerminal == nil
	child, err := spawn(os.Args[1:], &syscall.SysProcAttr{Foreground: hasTerminal})
	if err != nil {
		return 0, err
	}
	for {
		select {
		case s := <-i.signals:
			_ = unix.Kill(child, s.(unix.Signal)) // it may have just ended
		case <-i.childExits:
			if code, ended := reap()[child]; ended {
				return code, nil
			}
		}
	}
}

// RunNode runs agents until SIGTERM or SIGINT, and then stops the pods. It ends earlier, with the agent's
// exit code, only if the node cannot start at all.
func (i *Init) RunNode() (code int, err error) {
	i.begin()
	if in, err := instance.Open(i.Root); err == nil {
		if err := in.CheckLocal(); err != nil {
			return 0, err
		}
	}
	_ = writeInitRecord(i.Root) // Without privileges this fails, and the child's preflight checks name the remedy.

	var state initState
	agentProcess := 0 // the PID, or 0 while no agent runs
	var started time.Time
	nextStart := time.After(0) // nil while no start is scheduled
	for {
		select {
		case <-nextStart:
			nextStart = nil
			started = time.Now()
			agentProcess, err = spawn(os.Args[1:], &syscall.SysProcAttr{})
			if err != nil {
				return 0, fmt.Errorf("start the agent: %w", err)
			}

		case s := <-i.signals:
			switch {
			case s == unix.SIGTERM || s == unix.SIGINT:
				return i.stopNode(agentProcess)
			case s == signalReady:
				state.wasReady = true
			case s == signalStart && agentProcess == 0:
				nextStart = time.After(0)
			}

		case <-i.childExits:
			code, ended := reap()[agentProcess]
			if !ended {
				continue
			}
			end := i.describeEnd(agentProcess, code, time.Since(started))
			agentProcess = 0
			if code == exitKilled {
				fmt.Fprintln(i.Err, describeKill(container.ReadLimits().Memory))
			}

			action, delay := state.decide(end)
			switch action {
			case giveUp:
				_, err := i.stopNode(0)
				return code, err
			case awaitStart:
				fmt.Fprintln(i.Err, `The node is down. The container goes on running, and "holdfast up --detach" starts the node again.`)
			case startAgain:
				nextStart = time.After(delay)
			}
		}
	}
}

// exitKilled is the exit code of a process that SIGKILL has ended.
const exitKilled = 128 + int(unix.SIGKILL)

// describeKill returns the message for an agent that was killed, and so could not log a cause itself.
func describeKill(memoryLimit int64) string {
	if memoryLimit == 0 {
		return "The agent was killed; dmesg shows whether the host ran out of memory."
	}
	return fmt.Sprintf("The agent was killed, possibly at the container's memory limit of %d MiB; raise --memory if this repeats.", memoryLimit>>20)
}

// An agentEnd describes how an agent has ended.
type agentEnd struct {
	code   int
	uptime time.Duration
	// wentDown indicates that "holdfast down" has stopped the agent.
	wentDown bool
	// hasNode indicates that the root directory has a node, which may have last good settings.
	hasNode bool
}

func (i *Init) describeEnd(pid, code int, uptime time.Duration) agentEnd {
	_, err := instance.Open(i.Root)
	last, _ := lastrun.Read(i.Root)
	wentDown := last.PID == pid && last.End == lastrun.Down
	return agentEnd{code: code, uptime: uptime, wentDown: wentDown, hasNode: err == nil}
}

// An initAction is what follows the end of an agent.
type initAction int

const (
	startAgain initAction = iota // Start another agent.
	awaitStart                   // Start no agent until signalStart arrives.
	giveUp                       // End the container.
)

// initState is what the init process remembers of its agents.
type initState struct {
	// wasReady indicates that an agent has been ready in this container, so pods may be running.
	wasReady bool
	// failures counts the agents that have failed in a row.
	failures int
}

// decide returns what follows the end of an agent, and the delay before a new start. Once pods may run,
// the container never ends by itself.
func (s *initState) decide(end agentEnd) (initAction, time.Duration) {
	if end.code == 0 || end.uptime > stableUptime {
		s.failures = 0
	}
	if end.wentDown {
		return awaitStart, 0
	}
	if end.code == 0 {
		return startAgain, 0
	}
	s.failures++
	isHopeless := !end.hasNode || s.failures >= unitStarts
	if !s.wasReady && isHopeless {
		return giveUp, 0
	}
	return startAgain, retry.Backoff(s.failures, minStartBackoff, maxStartBackoff)
}

// stopNode stops the pods gracefully, and then the agent. agentProcess is the agent's PID, or 0 if no
// agent is running. A second signal ends the wait.
func (i *Init) stopNode(agentProcess int) (code int, err error) {
	downProcess := 0 // the PID of "holdfast down", or 0 if that is not running
	if i.mayHavePods() {
		downProcess, err = spawn([]string{"down", "--root-dir", i.Root}, &syscall.SysProcAttr{})
		if err != nil {
			return 0, fmt.Errorf("stop the pods: %w", err)
		}
	}

	for downProcess != 0 || agentProcess != 0 {
		if downProcess == 0 {
			// No "holdfast down" is running. The agent had not yet opened the node, or is about to exit.
			_ = unix.Kill(agentProcess, unix.SIGTERM)
		}
		select {
		case s := <-i.signals:
			if s == unix.SIGTERM || s == unix.SIGINT {
				return 0, errors.New("interrupted again; the pods that still run are killed")
			}
		case <-i.childExits:
			codes := reap()
			if _, ended := codes[agentProcess]; ended {
				agentProcess = 0
			}
			if downCode, ended := codes[downProcess]; ended {
				downProcess = 0
				code = downCode
			}
		}
	}
	return code, nil
}

// mayHavePods reports whether a node has run in this container. Another container may be using the volume.
func (i *Init) mayHavePods() bool {
	in, err := instance.Open(i.Root)
	if err != nil {
		return false
	}
	_, err = os.Stat(in.Run())
	return err == nil
}
