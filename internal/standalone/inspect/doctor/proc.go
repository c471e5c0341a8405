package doctor

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/linux/procread"
)

// readText returns the content of a file, or "" if it cannot be read.
func readText(file string) string {
	data, err := os.ReadFile(file)
	if err != nil {
		return ""
	}
	return string(data)
}

// readNumber returns the number in a file, or -1 if there is none.
func readNumber(file string) int64 {
	n, err := strconv.ParseInt(strings.TrimSpace(readText(file)), 10, 64)
	if err != nil {
		return -1
	}
	return n
}

// capabilities returns the effective capability set of this process, or 0 if it is unknown.
func capabilities() uint64 {
	self, err := procfs.Self()
	if err != nil {
		return 0
	}
	status, _ := self.NewStatus() // zero on error
	return status.CapEff
}

// memory returns the sizes of memory and of swap in bytes, or zeros if they are unknown.
func memory() (mem, swap int64) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, 0
	}
	meminfo, _ := proc.Meminfo() // zero on error
	return int64(ptr.Deref(meminfo.MemTotalBytes, 0)), int64(ptr.Deref(meminfo.SwapTotalBytes, 0))
}

// cgroups determines which controllers are in which hierarchy. controllers and unified are the
// contents of /proc/cgroups and /sys/fs/cgroup/cgroup.controllers.
func cgroups(mounts []*mountinfo.Info, controllers, unified string) Cgroups {
	var c Cgroups
	for _, m := range mounts {
		switch m.FSType {
		case "cgroup2":
			c.Known = true
			c.V2Mounted = true
			if m.Mountpoint == "/sys/fs/cgroup" {
				c.V2Only = true
				c.V2 = strings.Fields(unified)
			}
		case "cgroup":
			c.Known = true
			for option := range strings.SplitSeq(m.VFSOptions, ",") {
				if isController(controllers, option) {
					c.V1 = append(c.V1, option)
				}
			}
		}
	}
	slices.Sort(c.V1)
	return c
}

// isRootShared reports whether the mount at / propagates to others.
func isRootShared(mounts []*mountinfo.Info) bool {
	shared := false
	for _, m := range mounts {
		if m.Mountpoint == "/" {
			shared = strings.Contains(m.Optional, "shared:")
		}
	}
	return shared
}

// isController reports whether /proc/cgroups lists name.
func isController(controllers, name string) bool {
	for line := range strings.Lines(controllers) {
		if head, _, _ := strings.Cut(line, "\t"); head == name {
			return true
		}
	}
	return false
}

// competitors are programs that share ports or firewall rules with a node, or run pods themselves.
var competitors = []string{"dockerd", "containerd", "kubelet", "k3s", "k0s", "microk8s", "crio", "podman", "firewalld", "ufw"}

// neighbours returns the running competitors, except those that belong to the node in root.
func neighbours(root string) []string {
	var list []string
	for _, pid := range processes() {
		cmdline, _ := procread.Cmdline("/proc/" + strconv.Itoa(pid)) // The process may have exited.
		belongsToNode := strings.Contains(cmdline, root+"/")
		if !belongsToNode && slices.Contains(competitors, command(pid)) {
			list = append(list, describe(pid))
		}
	}
	return list
}

// portOwners maps each listening TCP port to its owner's PID, or to 0 if the owner is not visible.
func portOwners() map[int]int {
	sockets := map[string]int{} // inode → port
	for _, file := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		maps.Copy(sockets, listeners(readText(file)))
	}
	owners := map[int]int{}
	for _, port := range sockets {
		owners[port] = 0
	}
	for _, pid := range processes() {
		for d, err := range procread.Descriptors("/proc/" + strconv.Itoa(pid)) {
			if err != nil {
				break // The process may have exited.
			}
			inode, ok := strings.CutPrefix(d.Target, "socket:[")
			if port, listens := sockets[strings.TrimSuffix(inode, "]")]; ok && listens {
				owners[port] = pid
			}
		}
	}
	return owners
}

// listeners maps the inode of each listening socket in /proc/net/tcp to its port.
func listeners(table string) map[string]int {
	const stateListen, columns = "0A", 10
	found := map[string]int{}
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		if len(fields) < columns || fields[3] != stateListen {
			continue
		}
		_, hex, _ := strings.Cut(fields[1], ":")
		if port, err := strconv.ParseUint(hex, 16, 16); err == nil {
			found[fields[9]] = int(port)
		}
	}
	return found
}

func processes() []int {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil
	}
	var pids []int
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

func command(pid int) string {
	return strings.TrimSpace(readText(filepath.Join("/proc", strconv.Itoa(pid), "comm")))
}

// describe names a process.
func describe(pid int) string {
	if pid == 0 {
		return "a process that is not visible from here"
	}
	return fmt.Sprintf("%s (PID %d)", command(pid), pid)
}

// modules lists the running kernel's built-in, loaded and loadable modules. It returns "" if they are unknown.
func modules() string {
	var release unix.Utsname
	if unix.Uname(&release) != nil {
		return ""
	}
	dir := filepath.Join("/lib/modules", unix.ByteSliceToString(release.Release[:]))
	builtin := readText(filepath.Join(dir, "modules.builtin"))
	if builtin == "" {
		return "" // Without this list, a module that is not loaded may still be built in.
	}
	return builtin + readText(filepath.Join(dir, "modules.dep")) + readText("/proc/modules")
}

// openFiles returns the hard limit on open files of a process, or 0 if it is unknown. The PID 0 stands for
// this process.
func openFiles(pid int) uint64 {
	var limit unix.Rlimit
	if unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &limit) != nil {
		return 0
	}
	return limit.Max
}

// unsynced reports whether the kernel considers its clock unsynchronized.
func unsynced() bool {
	var t unix.Timex
	state, err := unix.Adjtimex(&t)
	return err == nil && state == unix.TIME_ERROR
}
