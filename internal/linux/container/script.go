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

// startedInBackground is set for a command that a script has started with "&", for which a shell ignores
// SIGINT. It is read at startup, because signal.Notify resets that.
var startedInBackground = signal.Ignored(os.Interrupt)

// An ancestor is a parent of this process, or a parent of such a parent.
type ancestor struct {
	pid       int
	binary    string
	sameGroup bool // it is in the process group of this process, which an interactive shell is not
}

// IsEntryScriptCommand reports whether the entry script of an application container waits for this process.
// The container then usually ends with this process, as it does with a main process.
func IsEntryScriptCommand() bool {
	return !startedInBackground && Detect() == Application && isEntryScript(ancestors())
}

// isEntryScript reports whether ancestors, the nearest first, are all scripts up to the container's command.
func isEntryScript(chain []ancestor) bool {
	if len(chain) == 0 || chain[len(chain)-1].pid != 1 {
		return false // the engine's "exec" has started the first of them
	}
	if last := len(chain) - 1; slices.Contains(minimalInits, chain[last].binary) {
		chain = chain[:last]
	}
	isOther := func(a ancestor) bool { return !a.sameGroup || !slices.Contains(shells, a.binary) }
	return len(chain) > 0 && !slices.ContainsFunc(chain, isOther)
}

// ancestors returns the ancestors within this PID namespace, the nearest first.
func ancestors() []ancestor {
	var chain []ancestor
	for pid := os.Getppid(); pid != 0; pid = parentOf(pid) {
		binary, _ := os.Readlink("/proc/" + strconv.Itoa(pid) + "/exe") // unlike comm, not the script's name
		group, err := unix.Getpgid(pid)
		chain = append(chain, ancestor{pid: pid, binary: filepath.Base(binary), sameGroup: err == nil && group == unix.Getpgrp()})
	}
	return chain
}

// parentOf returns the parent of a process, or 0 if that is outside this PID namespace or unknown.
func parentOf(pid int) int {
	_, rest, _ := strings.Cut(readText("/proc/"+strconv.Itoa(pid)+"/status"), "\nPPid:")
	return int(positive(strings.Fields(rest), 0))
}
