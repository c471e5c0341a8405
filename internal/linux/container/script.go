package container

import (
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// shells are the binaries that interpret entry scripts.
var shells = []string{"sh", "ash", "bash", "busybox", "dash", "ksh", "zsh"}

// startedInBackground is set if a script has started this process with "&". A shell makes such a command
// ignore SIGINT. The signal's state is read at startup, because signal.Notify changes it.
var startedInBackground = signal.Ignored(os.Interrupt)

// An ancestor is a parent of this process, or a parent of such a parent.
type ancestor struct {
	pid    int
	binary string
	// sameGroup indicates that the ancestor is in the process group of this process. The shell of a
	// script is in that group, and an interactive shell is not.
	sameGroup bool
}

// IsEntryScriptCommand reports whether the entry script of an application container waits for this process.
// The entry script is a shell script that is the container's command. The container then usually stops
// when this process exits, as it does if [IsMainProcess] is true.
func IsEntryScriptCommand() bool {
	return !startedInBackground && Detect() == Application && isEntryScript(ancestors())
}

// isEntryScript reports whether ancestors, the nearest first, are all scripts up to the container's command.
func isEntryScript(chain []ancestor) bool {
	if len(chain) == 0 || chain[len(chain)-1].pid != 1 {
		return false // The chain was started from outside, as by "docker exec".
	}
	if last := len(chain) - 1; slices.Contains(minimalInits, chain[last].binary) {
		chain = chain[:last]
	}
	isNotScript := func(a ancestor) bool { return !a.sameGroup || !slices.Contains(shells, a.binary) }
	return len(chain) > 0 && !slices.ContainsFunc(chain, isNotScript)
}

// ancestors returns the ancestors within this PID namespace, the nearest first.
func ancestors() []ancestor {
	var chain []ancestor
	for pid := os.Getppid(); pid != 0; pid = parentOf(pid) {
		// For a script, exe names the shell, whereas comm has the name of the script.
		binary, _ := os.Readlink("/proc/" + strconv.Itoa(pid) + "/exe")
		group, err := unix.Getpgid(pid)
		chain = append(chain, ancestor{pid: pid, binary: filepath.Base(binary), sameGroup: err == nil && group == unix.Getpgrp()})
	}
	return chain
}

// parentOf returns the parent of a process, or 0 if that is outside this PID namespace or unknown.
func parentOf(pid int) int {
	_, rest, _ := strings.Cut(readText("/proc/"+strconv.Itoa(pid)+"/status"), "\nPPid:")
	return int(numberAt(strings.Fields(rest), 0))
}
