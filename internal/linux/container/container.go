// Package container adapts a node to running inside a container: Docker's, Podman's, or a system
// container such as LXC. It detects the container, prepares its cgroups and mounts, and reads its limits.
//
// The package starts no goroutines.
package container

import (
	"bytes"
	"os"
	"slices"
	"strconv"
	"strings"
)

// A Kind is a kind of container.
type Kind string

// The kinds.
const (
	None Kind = ""
	// Application is a container of Docker or Podman, which has no service manager.
	Application Kind = "application"
	// System is a container that boots like a host, such as one of Proxmox or Incus.
	System Kind = "system"
)

// hostPIDNamespace identifies the kernel's initial PID namespace (PROC_PID_INIT_INO).
const hostPIDNamespace = "pid:[4026531836]"

// Detect returns the kind of container in which this process runs.
func Detect() Kind {
	// A host whose disk was created from a container image may have the marker files that kindOf
	// checks, so the PID namespace is checked first.
	if namespace, _ := os.Readlink("/proc/self/ns/pid"); namespace == hostPIDNamespace {
		return None
	}
	environ, _ := os.ReadFile("/proc/1/environ") // only root can read it
	return kindOf(exists, environ)
}

// kindOf recognizes a container by the marker files that container managers create, and by the
// variable "container" in initEnviron, the environment of process 1.
func kindOf(exists func(path string) bool, initEnviron []byte) Kind {
	manager := ""
	for variable := range bytes.SplitSeq(initEnviron, []byte{0}) {
		if value, ok := bytes.CutPrefix(variable, []byte("container=")); ok {
			manager = string(value)
		}
	}
	// An engine is Docker, Podman or another manager of application containers.
	isEngine := exists("/.dockerenv") || exists("/run/.containerenv") || slices.Contains([]string{"docker", "podman", "oci"}, manager)
	switch {
	case isEngine && !exists("/run/systemd/system"):
		return Application
	case isEngine, manager != "", exists("/run/systemd/container"):
		return System
	default:
		return None
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// minimalInits are the programs that Docker or Podman runs as process 1 with --init. Each exits when
// its child does.
var minimalInits = []string{"docker-init", "podman-init", "catatonit", "tini", "dumb-init"}

// IsMainProcess reports whether this process is the container's command. When such a process exits, the
// container stops, and all other processes in it are killed.
func IsMainProcess() bool {
	if os.Getpid() == 1 {
		return true
	}
	if os.Getppid() != 1 {
		return false
	}
	// The first child is the command of the container. Any other is an orphan that process 1 has adopted.
	children := strings.Fields(readText("/proc/1/task/1/children"))
	isFirstChild := len(children) == 0 || children[0] == strconv.Itoa(os.Getpid())
	return isFirstChild && slices.Contains(minimalInits, readText("/proc/1/comm"))
}

// readText returns the trimmed content of a file, or "".
func readText(path string) string {
	data, _ := os.ReadFile(path)
	return strings.TrimSpace(string(data))
}
