package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
)

// checks run in this order, hard requirements first. A check returns the zero Finding if it does not apply
// to the host.
var checks = []func(Host) Finding{
	root, enclosure, kernel, pageSize, privileges, namespaces, oomScores, programs, runtimeHandlers, runtimeDatabase, endpoint, network, controllers, storage, inodes, overlay,
	clock, clockService, forwarding, iptables, forwardPolicy, hostFirewall, policyGuard, bridge, podNetwork, cniState, propagation, seccomp, appArmor, seLinux, userNamespaces, fuse,
	memorySize, swap, inotify, pids, openFileLimit, dns, copyTools, otherRuntimes,
}

// Evaluate turns the facts about a host into findings. A check that does not apply to the host
// yields none.
func Evaluate(h Host) []Finding {
	var list []Finding
	for _, check := range checks {
		if f := check(h); f.ID != "" {
			list = append(list, f)
		}
	}
	for _, p := range h.Ports {
		list = append(list, port(p))
	}
	return list
}

// ok returns a finding of level OK. found is a format for args.
func ok(id, found string, args ...any) Finding {
	return Finding{ID: id, Level: OK, Found: fmt.Sprintf(found, args...)}
}

func root(h Host) Finding {
	if h.EUID == 0 {
		return ok("root", "runs as root")
	}
	return Finding{
		"root", Error, fmt.Sprintf("runs as user %d", h.EUID),
		"containers, mounts and networking need root; some of the following checks do too", "sudo holdfast doctor",
	}
}

// requiredCapabilities are the capabilities(7) without which pods cannot start.
var requiredCapabilities = []struct {
	bit  uint
	name string
}{
	{0, "CAP_CHOWN"},
	{1, "CAP_DAC_OVERRIDE"},
	{3, "CAP_FOWNER"},
	{5, "CAP_KILL"},
	{6, "CAP_SETGID"},
	{7, "CAP_SETUID"},
	{12, "CAP_NET_ADMIN"},
	{13, "CAP_NET_RAW"},
	{18, "CAP_SYS_CHROOT"},
	{19, "CAP_SYS_PTRACE"},
	{21, "CAP_SYS_ADMIN"},
	{27, "CAP_MKNOD"},
}

func privileges(h Host) Finding {
	var missing []string
	for _, c := range requiredCapabilities {
		if h.Capabilities&(1<<c.bit) == 0 {
			missing = append(missing, c.name)
		}
	}
	switch {
	case h.EUID != 0:
		return Finding{} // reported by the root check
	case len(missing) == 0:
		return ok("capabilities", "has the capabilities that containers need")
	}
	return Finding{
		"capabilities", Error, "lacks " + strings.Join(missing, ", "),
		"a container or a systemd unit has dropped them", h.privilegeRemedy("start it without CapabilityBoundingSet="),
	}
}

func oomScores(h Host) Finding {
	switch {
	case h.EUID != 0:
		return Finding{}
	case h.LowersOOMScore:
		return ok("oom-scores", "can be lowered")
	}
	return Finding{
		"oom-scores", Note, "lacks CAP_SYS_RESOURCE, or is in a user namespace",
		"OOM scores cannot be lowered, so the node's own processes are as likely to be killed as a pod; the private containerd is configured accordingly", "",
	}
}

func programs(h Host) Finding {
	if h.Endpoint != "" {
		return Finding{}
	}
	if h.RuntimeDir == "" {
		return Finding{"runtime", Error, fmt.Sprint(h.RuntimeErr), "containerd, runc and the CNI plugins run the pods", h.RuntimeRemedy}
	}
	var broken []string
	version := ""
	for _, p := range h.Programs {
		if p.Err != nil {
			broken = append(broken, fmt.Sprintf("%s (%v)", p.Name, p.Err))
		}
		if p.Name == "containerd" {
			version = p.Version
		}
	}
	if len(broken) > 0 {
		return Finding{"runtime", Error, fmt.Sprintf("in %s: %s", h.RuntimeDir, strings.Join(broken, "; ")), "they run the pods", h.RuntimeRemedy}
	}
	return ok("runtime", "%s: %s", h.RuntimeDir, version)
}

func endpoint(h Host) Finding {
	switch {
	case h.Endpoint == "", h.Runtime == Endpoint{}:
		return Finding{}
	case h.Runtime.Err != nil:
		return Finding{
			"runtime", Error, fmt.Sprintf("%s: %v", h.Endpoint, h.Runtime.Err), "it runs the pods",
			"start it, or omit --container-runtime-endpoint to use the private containerd",
		}
	case h.Runtime.API != "v1":
		return Finding{
			"runtime", Error, fmt.Sprintf("%s speaks CRI %s", h.Endpoint, h.Runtime.API), "a node speaks CRI v1",
			"upgrade it: containerd from 1.6, CRI-O from 1.23",
		}
	}
	return ok("runtime", "%s: %s %s", h.Endpoint, h.Runtime.Name, h.Runtime.Version)
}

// network notes that an external runtime brings its own pod network. The bundled CNI plugins are
// checked by programs.
func network(h Host) Finding {
	if h.Endpoint == "" {
		return Finding{}
	}
	return Finding{"network", Note, "the external runtime provides the pod network", "a node creates a bridge and firewall rules only for its private containerd", ""}
}

// usedControllers are the cgroup controllers that a node uses.
var usedControllers = []struct {
	name     string
	required bool
}{{"cpu", true}, {"memory", true}, {"pids", true}, {"cpuset", false}, {"io", false}, {"hugetlb", false}}

func controllers(h Host) Finding {
	c := h.Cgroups
	if !c.Known {
		return Finding{
			"cgroups", Error, "no cgroup hierarchy is mounted", "cgroups isolate pods",
			"mount -t cgroup2 cgroup2 /sys/fs/cgroup",
		}
	}
	have := c.V1
	mode := "v1"
	switch {
	case c.V2Only:
		have = c.V2
		mode = "v2"
	case c.V2Mounted:
		mode = "hybrid"
	}
	have = append(slices.Clone(have), v2Names(have)...)
	var missing, optional []string
	for _, w := range usedControllers {
		switch {
		case slices.Contains(have, w.name):
		case w.required:
			missing = append(missing, w.name)
		default:
			optional = append(optional, w.name)
		}
	}
	found := fmt.Sprintf("cgroup %s: %s", mode, strings.Join(have, " "))
	switch {
	case len(missing) == 0 && h.Tries.Controllers != nil:
		return Finding{
			"cgroups", Error, fmt.Sprintf("cgroup %s: %v", mode, h.Tries.Controllers), "each pod has a cgroup",
			h.privilegeRemedy("mount /sys/fs/cgroup writable, and start the node without ProtectControlGroups="),
		}
	case len(missing) > 0:
		return Finding{
			"cgroups", Error, fmt.Sprintf("cgroup %s lacks %s", mode, strings.Join(missing, ", ")),
			"these controllers enforce the requests and limits of pods",
			"add cgroup_enable=memory to the kernel's command line (on a Raspberry Pi, in /boot/firmware/cmdline.txt) and reboot, or delegate the controllers to the container or unit that this runs in (Delegate=yes)",
		}
	case mode != "v2":
		return Finding{"cgroups", Note, found, "cgroup v1 works, and gets no new features upstream", "boot with systemd.unified_cgroup_hierarchy=1"}
	case len(optional) > 0:
		return Finding{"cgroups", Note, found + "; lacks " + strings.Join(optional, ", "), "settings that need these controllers have no effect", ""}
	}
	return ok("cgroups", "%s", found)
}

// v2Names returns the cgroup v2 names of v1 controllers that were renamed.
func v2Names(v1 []string) []string {
	if slices.Contains(v1, "blkio") {
		return []string{"io"}
	}
	return nil
}

func memorySize(h Host) Finding {
	const small = 256 << 20
	if h.Limits.Memory > 0 {
		h.Memory = min(h.Memory, h.Limits.Memory)
	}
	if h.Memory >= small {
		return ok("memory", "%d MiB", h.Memory>>20)
	}
	return Finding{"memory", Warning, fmt.Sprintf("%d MiB", h.Memory>>20), "a node with a few pods uses about 150 MiB", h.byEnvironment("add memory or swap", "raise --memory", "raise the container's limit")}
}

func swap(h Host) Finding {
	if h.Swap == 0 {
		return ok("swap", "none")
	}
	return Finding{
		"swap", Note, fmt.Sprintf("%d MiB", h.Swap>>20),
		"pods may be swapped out, so memory limits take effect late; unlike upstream's kubelet, Holdfast starts anyway", "swapoff -a",
	}
}

func clock(h Host) Finding {
	if err := pki.CheckClock(h.Now); err != nil {
		return Finding{"clock", Warning, err.Error(), "other hosts reject this host's certificates and tokens", "date -s …, or a time service"}
	}
	return ok("clock", "%s", h.Now.UTC().Format("2006-01-02 15:04:05 UTC"))
}

func clockService(h Host) Finding {
	if !h.Unsynced {
		return ok("time-service", "the clock is synchronized")
	}
	return Finding{"time-service", Note, "the clock is not synchronized", "timestamps drift, but a node still runs", "install chrony or systemd-timesyncd where there is a network"}
}

func copyTools(h Host) Finding {
	if len(h.BusyBox) == 0 {
		return Finding{}
	}
	return Finding{
		"copy-tools", Warning, "BusyBox provides " + strings.Join(h.BusyBox, " and "),
		"it drops ACLs, extended attributes and holes when a pool's volumes are moved, and in the copies that remedies print",
		"install GNU's coreutils and tar before you move data",
	}
}

func otherRuntimes(h Host) Finding {
	if len(h.Neighbours) == 0 {
		return ok("neighbours", "no other container runtime, kubelet or firewall service runs")
	}
	return Finding{
		"neighbours", Note, strings.Join(h.Neighbours, ", "),
		"a node does not touch them, but shares ports and the forwarding policy with them", "",
	}
}
