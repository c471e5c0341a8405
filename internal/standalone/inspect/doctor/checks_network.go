package doctor

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

func port(p Port) Finding {
	// The flag --api-port has the ID port-api.
	flag := strings.TrimPrefix(p.Name, "--")
	id := "port-" + strings.TrimSuffix(flag, "-port")
	switch {
	case p.Owner == "":
		return ok(id, "%d is free", p.Number)
	case p.Ours:
		return ok(id, "%d is the node's", p.Number)
	}
	return Finding{id, Error, fmt.Sprintf("%d is taken by %s", p.Number, p.Owner), "the node listens there", shellword.Remedyf("%s with another port, or 0 for any", p.Name)}
}

func forwarding(h Host) Finding {
	switch {
	case h.Endpoint != "":
		return Finding{}
	case h.Forwarding == "1":
		return ok("ip-forward", "on")
	}
	return Finding{"ip-forward", Note, "off", "pods need it to reach other hosts; a node enables it, and uninstall disables it again", ""}
}

func iptables(h Host) Finding {
	installModules := h.byEnvironment("", "on the host, ", "on the host, ") +
		"install the kernel's netfilter modules (RHEL, Rocky, AlmaLinux: dnf install kernel-modules-extra-$(uname -r)), " +
		"or reboot if the kernel has been upgraded"
	switch {
	case h.Endpoint != "":
		return Finding{}
	case h.Iptables.Path == "":
		return Finding{"iptables", Error, "not found", "it implements NAT and host ports for pods", "apt-get install iptables"}
	case h.Iptables.Err != nil:
		return Finding{
			"iptables", Error, fmt.Sprintf("%s: %v", h.Iptables.Path, h.Iptables.Err),
			"it implements NAT and host ports for pods",
			h.byEnvironment("load its modules (modprobe ip_tables, or nf_tables), or choose the other back end: update-alternatives --config iptables",
				h.moduleRemedy("nf_tables")+"; "+h.privilegeRemedy(""), h.moduleRemedy("nf_tables")),
		}
	case h.Tries.Rules != nil:
		return Finding{
			"iptables", Error, "cannot add a rule: " + strings.Join(strings.Fields(h.Tries.Rules.Error()), " "),
			"pods and Services need the modules nft_compat, xt_conntrack, xt_comment, xt_addrtype, xt_nat, xt_MASQUERADE and ipt_REJECT",
			installModules,
		}
	case h.Tries.Balancing != nil:
		return Finding{
			"iptables", Warning, "cannot add a rule: " + strings.Join(strings.Fields(h.Tries.Balancing.Error()), " "),
			"a Service with several pods needs the module xt_statistic, and one with sessionAffinity needs xt_recent",
			installModules,
		}
	}
	return ok("iptables", "%s", h.Iptables.Version)
}

func forwardPolicy(h Host) Finding {
	switch {
	case h.ForwardPolicy == "" || h.Endpoint != "":
		return Finding{}
	case h.ForwardPolicy == "ACCEPT":
		return ok("forward-policy", "ACCEPT")
	}
	return Finding{
		"forward-policy", Note, h.ForwardPolicy,
		"typically set by Docker or a firewall; a node accepts its pods' packets and its published ports in chains of its own", "",
	}
}

// policyGuard is only a note, because a node without NetworkPolicies needs no guard.
func policyGuard(h Host) Finding {
	if h.Tries.Guard == nil {
		return Finding{}
	}
	return Finding{
		"policy-guard", Note, "nf_tables accepts no rule for the ports of a bridge: " + h.Tries.Guard.Error(),
		"without such rules, a container with NET_RAW can evade NetworkPolicies by sending from another pod's address",
		"a kernel with CONFIG_NF_TABLES_BRIDGE or CONFIG_NF_TABLES_NETDEV",
	}
}

// feature checks for a kernel feature that is built in or loaded on demand. It yields no finding if
// the module list is unavailable, as in a container.
func feature(h Host, id, module, why string) Finding {
	if h.Modules == "" {
		return Finding{}
	}
	if hasModule(h.Modules, module) {
		return ok(id, "the kernel has it")
	}
	return Finding{id, Error, "the kernel has no " + module, why, h.moduleRemedy(module)}
}

// hasModule reports whether module appears in a list of module files or in /proc/modules.
func hasModule(list, module string) bool {
	for line := range strings.Lines(list) {
		name, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		name = strings.TrimSuffix(name, ":")
		name = name[strings.LastIndexByte(name, '/')+1:]
		name, _, _ = strings.Cut(name, ".ko")
		if strings.ReplaceAll(name, "-", "_") == module {
			return true
		}
	}
	return false
}

func bridge(h Host) Finding {
	if h.Endpoint != "" {
		return Finding{}
	}
	return feature(h, "bridge", "bridge", "pods are connected by a bridge")
}

// dns checks the name servers that pods are given.
func dns(h Host) Finding {
	if len(h.Nameservers) == 0 {
		return Finding{"dns", Note, "/etc/resolv.conf names no server", "pods cannot resolve external names", "add a nameserver line, if a server is available"}
	}
	loopback := slices.ContainsFunc(h.Nameservers, func(s string) bool {
		addr, err := netip.ParseAddr(s)
		return err == nil && addr.IsLoopback()
	})
	if loopback {
		return Finding{
			"dns", Note, strings.Join(h.Nameservers, ", "),
			"cluster DNS forwards to it; pods with dnsPolicy Default cannot reach the host's loopback and get the upstream servers of systemd-resolved, if it runs", "",
		}
	}
	return ok("dns", "%s", strings.Join(h.Nameservers, ", "))
}
