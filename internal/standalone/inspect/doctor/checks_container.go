package doctor

import (
	"fmt"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
)

// byEnvironment returns the one of three texts that fits where the node runs: directly on a host, in an
// application container (Docker, Podman), or in a system container (Proxmox, Incus).
func (h Host) byEnvironment(host, application, system shellword.Remedy) shellword.Remedy {
	switch h.Container {
	case container.Application:
		return application
	case container.System:
		return system
	default:
		return host
	}
}

// privilegeRemedy returns the remedy for a step that is not permitted. host is the remedy outside a container.
func (h Host) privilegeRemedy(host shellword.Remedy) shellword.Remedy {
	return h.byEnvironment(host,
		"create the container with --privileged, and with an engine that runs as root",
		"allow nesting: nesting=1,keyctl=1 in Proxmox, security.nesting=true in Incus")
}

// diskRemedy returns the remedy for a root directory that cannot store images. host is the remedy outside a container.
func (h Host) diskRemedy(host shellword.Remedy) shellword.Remedy {
	return h.byEnvironment(host,
		shellword.Remedyf("put the root directory on a volume: -v holdfast:%s", h.Root),
		shellword.Remedyf("give the container a disk with ext4, xfs, btrfs or ZFS 2.2 or later, and mount it at %s", h.Root))
}

// moduleRemedy returns the remedy for a missing kernel module.
func (h Host) moduleRemedy(module string) shellword.Remedy {
	load := shellword.Command("modprobe", module)
	outside := shellword.Remedyf("run %s on the host", load)
	return h.byEnvironment(shellword.Remedyf("%s, or a kernel that has it", load), outside, outside)
}

// enclosure reports the container in which the node would run, if there is one.
func enclosure(h Host) Finding {
	if h.Container == container.None {
		return Finding{}
	}
	found := []string{string(h.byEnvironment("", "an application container", "a system container"))}
	if h.Limits.Memory > 0 {
		found = append(found, fmt.Sprintf("%d MiB", h.Limits.Memory>>20))
	}
	if h.Limits.MilliCPU > 0 {
		found = append(found, fmt.Sprintf("%g CPUs", float64(h.Limits.MilliCPU)/1000))
	}
	return ok("container", "%s", strings.Join(found, ", "))
}

func namespaces(h Host) Finding {
	if h.Tries.Namespaces == nil {
		return Finding{}
	}
	return Finding{
		"namespaces", Error, h.Tries.Namespaces.Error(), "every container has namespaces, with its own /proc and /sys",
		h.privilegeRemedy("check the unit's RestrictNamespaces= and the sysctls user.max_*_namespaces"),
	}
}

func podNetwork(h Host) Finding {
	if h.Tries.Network == nil || h.Tries.Namespaces != nil {
		return Finding{}
	}
	remedy := h.moduleRemedy("-a bridge veth")
	if h.Container != container.None {
		remedy += "; " + h.privilegeRemedy("")
	}
	return Finding{"pod-network", Error, h.Tries.Network.Error(), "pods are connected by a bridge", remedy}
}

func cniState(h Host) Finding {
	if h.Tries.CNIState == nil {
		return Finding{}
	}
	mount := shellword.Remedyf("mount a writable directory or a tmpfs on " + cniStateDir)
	return Finding{
		"cni-state", Error, fmt.Sprintf("%s is not writable: %v", cniStateDir, h.Tries.CNIState), "containerd records the network of each pod there",
		h.byEnvironment(mount, "create the container without --read-only", mount),
	}
}

// propagation reports a root mount that is private and remains so. In an application container, the node
// makes the mounts shared itself.
func propagation(h Host) Finding {
	switch {
	case h.SharedRoot:
		return ok("mount-propagation", "/ is shared")
	case h.Container == container.Application:
		return Finding{}
	}
	return Finding{
		"mount-propagation", Note, "/ is not a shared mount", "a pod with mountPropagation on a hostPath, such as node-exporter's, does not start",
		"mount --make-rshared /",
	}
}
