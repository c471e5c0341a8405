package doctor

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/apparmor"
)

// Host has the facts read from a host. A fact that could not be read has its zero value, which
// Evaluate treats as unknown wherever it could mislead.
type Host struct {
	Config

	EUID         int
	Capabilities uint64 // effective, as in /proc/PID/status
	Programs     []Program
	// Runtime is the response of the external runtime at Config.Endpoint.
	Runtime Endpoint

	Container container.Kind
	Limits    container.Limits
	// Tries and LowersOOMScore need root, and only Read sets them.
	Tries          Tries
	LowersOOMScore bool

	Kernel  Kernel
	Cgroups Cgroups
	// Hybrid lists the controllers that are in cgroup v2 on a host whose other controllers are in v1.
	Hybrid string
	Memory int64 // bytes
	Swap   int64 // bytes

	Now      time.Time
	Unsynced bool // no time service synchronizes the clock

	Disk    Disk
	ImageFS string // the filesystem type of containerd's directory, which may be a mount point
	Ports   []Port

	Forwarding    string // /proc/sys/net/ipv4/ip_forward
	Iptables      Program
	ForwardPolicy string // the FORWARD chain's policy: ACCEPT or DROP
	Firewall      Firewall
	Neighbours    []string // processes that may compete for ports or firewall rules: "dockerd (PID 12)"

	Filesystems      string // /proc/filesystems
	Modules          string // the kernel's built-in and loadable modules
	Seccomp          bool
	SharedRoot       bool   // whether the mount at / has shared propagation
	KernelAppArmor   bool   // whether the kernel has AppArmor enabled
	AppArmor         bool   // whether containerd would use AppArmor
	OutdatedProfile  bool   // whether the loaded default profile denies signals inside a container
	UserNamespaces   int64  // user.max_user_namespaces
	InotifyWatches   int64  // fs.inotify.max_user_watches
	InotifyInstances int64  // fs.inotify.max_user_instances
	PIDs             int64  // kernel.pid_max
	OpenFiles        uint64 // the hard limit RLIMIT_NOFILE of the running agent, or else of this process
	Nameservers      []string
	BusyBox          []string // which of cp and tar are BusyBox; only Read sets it
}

// A Program is a binary that a node needs.
type Program struct {
	Name    string
	Path    string
	Version string // the first line of its version output, if it has one
	Err     error  // set if it is missing or does not run
}

// An Endpoint is a container runtime's response to Version.
type Endpoint struct {
	Name, Version, API string
	Err                error
}

// Cgroups describes the mounted cgroup hierarchies.
type Cgroups struct {
	V1, V2    []string // controllers
	V2Only    bool     // /sys/fs/cgroup is the unified hierarchy
	V2Mounted bool     // the unified hierarchy is mounted anywhere
	Known     bool     // a hierarchy of either version is mounted
}

// A Disk describes the filesystem of the root directory.
type Disk struct {
	Path       string // the root directory, or its nearest existing ancestor
	MountPoint string
	Type       string
	Free       int64 // bytes, without root's reserve, as in df
	FreeFiles  int64 // inodes; -1 if the filesystem has no limit
	ReadOnly   bool
	NoExec     bool
	NoSUID     bool
	NoDev      bool
	Err        error
	Persistent bool // survives a reboot
}

// A Port is a port that the node needs.
type Port struct {
	Name   string // the flag that sets it
	Number int
	Owner  string // the listening process, such as "nginx (PID 12)"; empty if the port is free
	Ours   bool   // the owner is the node itself
}

// Read inspects the host. Each subprocess and the runtime get five seconds to respond, or until ctx
// is done.
func Read(ctx context.Context, cfg Config, now time.Time) Host {
	h := ReadFiles(cfg, now)
	if h.EUID == 0 {
		h.Tries = try(h)
		h.LowersOOMScore = container.CanLowerOOMScore()
	}
	if cfg.Endpoint != "" {
		h.Runtime = queryRuntime(ctx, cfg.Endpoint)
	}
	queryVersions(ctx, h.Programs)
	h.Handlers = probeHandlers(ctx, cfg.Handlers)
	listeners := portOwners()
	for _, p := range []Port{{Name: "--api-port", Number: cfg.APIPort}, {Name: "--kubelet-port", Number: cfg.KubeletPort}} {
		if p.Number == 0 {
			continue
		}
		if pid, taken := listeners[p.Number]; taken {
			p.Owner = describe(pid)
			p.Ours = pid != 0 && pid == cfg.NodePID
		}
		h.Ports = append(h.Ports, p)
	}
	h.Iptables, h.ForwardPolicy = probeIptables(ctx, h.Iptables)
	if cfg.Endpoint == "" {
		h.Firewall = readFirewall(ctx, cfg)
		if h.EUID == 0 && h.Iptables.Err == nil && h.Tries.Network == nil {
			h.Tries.Rules = tryRules(ctx, basicRules)
			if h.Tries.Rules == nil {
				h.Tries.Balancing = tryRules(ctx, balancingRules)
			}
		}
	}
	h.Neighbours = neighbours(cfg.Root)
	h.BusyBox = busyBoxApplets("cp", "tar")
	return h
}

// ReadFiles is the part of Read that takes only milliseconds. It runs no subprocess, scans no
// process, and leaves an external runtime and the ports unchecked.
func ReadFiles(cfg Config, now time.Time) Host {
	h := Host{Config: cfg, EUID: os.Geteuid(), Now: now}
	h.Capabilities = capabilities()
	if cfg.Endpoint == "" {
		h.Programs = runtimePrograms(cfg.RuntimeDir, cfg.Programs)
	}
	h.Container = container.Detect()
	h.Limits = container.ReadLimits()
	mounts, _ := mounttable.Read(nil) // empty on error
	h.SharedRoot = isRootShared(mounts)
	h.Kernel = probeKernel()
	h.Cgroups = cgroups(mounts, readText("/proc/cgroups"), readText("/sys/fs/cgroup/cgroup.controllers"))
	h.Hybrid = strings.TrimSpace(readText("/sys/fs/cgroup/unified/cgroup.controllers"))
	h.Memory, h.Swap = memory()
	h.Unsynced = unsynced()
	h.Disk = disk(cfg.Root)
	h.Disk.MountPoint = mounttable.NewTable(mounts).PointOf(fspath.Real(h.Disk.Path))
	h.ImageFS = disk(filepath.Join(cfg.Root, "containerd")).Type
	h.Forwarding = strings.TrimSpace(readText("/proc/sys/net/ipv4/ip_forward"))
	h.Iptables = findIptables()
	h.Filesystems = readText("/proc/filesystems")
	h.Modules = modules()
	h.Seccomp = readText("/proc/sys/kernel/seccomp/actions_avail") != ""
	h.KernelAppArmor = strings.HasPrefix(readText("/sys/module/apparmor/parameters/enabled"), "Y")
	h.AppArmor = h.KernelAppArmor && apparmor.Usable()
	h.OutdatedProfile = h.AppArmor && apparmor.Outdated()
	h.UserNamespaces = readNumber("/proc/sys/user/max_user_namespaces")
	h.InotifyWatches = readNumber("/proc/sys/fs/inotify/max_user_watches")
	h.InotifyInstances = readNumber("/proc/sys/fs/inotify/max_user_instances")
	h.PIDs = readNumber("/proc/sys/kernel/pid_max")
	h.OpenFiles = openFiles(cfg.NodePID)
	h.Nameservers = criconfig.ParseResolvConf([]byte(readText("/etc/resolv.conf"))).Servers
	return h
}
