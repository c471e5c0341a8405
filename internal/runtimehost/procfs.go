package runtimehost

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/daemon"
	"github.com/holdfast-dev/holdfast/internal/linux/procread"
)

// hasFlag reports whether name is followed by value in argv.
func hasFlag(argv []string, name, value string) bool { return flagOf(argv, name) == value }

// find returns the processes in this PID namespace whose arguments match. Other namespaces are
// excluded because a container may run its own Holdfast with the same paths.
func find(match func(argv []string) bool) ([]*daemon.Process, error) {
	pids, err := allPIDs()
	if err != nil {
		return nil, err
	}

	var found []*daemon.Process
	for _, pid := range pids {
		if !processMatches(pid, match) {
			continue
		}
		p, err := daemon.Open(pid)
		if !processMatches(pid, match) { // it has exited or called exec, or the PID was reused
			if err == nil {
				p.Close()
			}
			continue
		}
		if err != nil {
			closeAll(found)
			return nil, err
		}
		found = append(found, p)
	}
	return found, nil
}

func closeAll(processes []*daemon.Process) {
	for _, p := range processes {
		p.Close()
	}
}

// reap reaps pid if it is a child of this process. init reaps all other processes.
func reap(pid int) { _, _ = unix.Wait4(pid, nil, unix.WNOHANG, nil) }

// processMatches reports whether pid is a live process in this PID namespace whose own arguments match.
func processMatches(pid int, match func(argv []string) bool) bool {
	cmdline, err := procread.Cmdline(procPath(pid, ""))
	if err != nil || cmdline == "" { // exited, or a zombie
		return false
	}
	argv := strings.Split(strings.TrimRight(cmdline, "\x00"), "\x00")
	return match(argv) && sameNamespace(pid) && hasExeced(pid)
}

// hasExeced reports whether a process has called exec since it was forked. Until then it shows the
// arguments of its parent.
func hasExeced(pid int) bool {
	const pfForkNoExec = 0x40
	stat, ok := statOf(pid)
	return ok && stat.flags&pfForkNoExec == 0
}

func sameNamespace(pid int) bool {
	self, err1 := os.Readlink("/proc/self/ns/pid")
	other, err2 := os.Readlink(procPath(pid, "ns/pid"))
	return err1 == nil && err2 == nil && self == other
}

// allPIDs returns the PIDs of all processes other than this process.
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

// childrenOf returns the live direct children of parents. It scans every process on the host.
func childrenOf(parents ...int) ([]int, error) {
	pids, err := allPIDs()
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(pids, func(p int) bool {
		stat, ok := statOf(p)
		isLiveChild := ok && slices.Contains(parents, stat.parent) && stat.state != "Z"
		return !isLiveChild
	}), nil
}

// A procStat contains fields of /proc/PID/stat.
type procStat struct {
	state  string
	parent int
	flags  uint64 // PF_* of include/linux/sched.h
}

// statOf returns false if the process is gone.
func statOf(pid int) (procStat, bool) {
	data, _ := os.ReadFile(procPath(pid, "stat"))
	return parseStat(string(data))
}

func parseStat(text string) (procStat, bool) {
	// The command that precedes the state may contain spaces and parentheses.
	fields := strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
	if len(fields) < 7 {
		return procStat{}, false
	}
	parent, errParent := strconv.Atoi(fields[1])
	flags, errFlags := strconv.ParseUint(fields[6], 10, 64)
	return procStat{fields[0], parent, flags}, errParent == nil && errFlags == nil
}

// isExiting reports whether a process is gone or inside exit(2). The first process of a PID
// namespace stays there until the others are reaped, which a hung shim never does.
func isExiting(pid int) bool {
	const pfExiting = 0x4
	stat, ok := statOf(pid)
	return !ok || stat.flags&pfExiting != 0
}

// flagOf returns the argument that follows name, or "".
func flagOf(argv []string, name string) string {
	if i := slices.Index(argv, name); i >= 0 && i+1 < len(argv) {
		return argv[i+1]
	}
	return ""
}
