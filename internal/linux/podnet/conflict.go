package podnet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// HostPorts detects conflicts between the host ports of Net's pods and other users of those ports.
// The portmap plugin does not: it maps a port twice without an error, and the first mapping gets
// all the traffic.
//
// Methods may be called concurrently.
type HostPorts struct{ Net Net }

// Check returns an error if the agent or a pod of another network uses one of the ports. listeners
// describes the host processes that listen on one, which the mapping would make unreachable.
func (h HostPorts) Check(ctx context.Context, ports []*runtimeapi.PortMapping) (listeners []string, err error) {
	for _, p := range hostPorts(iptables.IPv4, ports) {
		if p.protocol == "tcp" && slices.Contains(h.Net.AgentPorts, p.port) {
			return nil, fmt.Errorf("host %s is used by the node's API server or kubelet: choose another hostPort", p)
		}
	}
	err = h.eachFamily(ctx, ports, func(family iptables.Family, mapped []mapping, requested []hostPort) error {
		if err := h.conflicts(mapped, requested); err != nil {
			return err
		}
		found, err := describeListeners(requested, family == iptables.IPv6)
		listeners = append(listeners, found...)
		return err
	})
	slices.Sort(listeners)
	return slices.Compact(listeners), err
}

// Confirm repeats Check after a sandbox's ports are mapped. If two networks mapped a port
// concurrently, the second gets the error.
func (h HostPorts) Confirm(ctx context.Context, sandbox string, ports []*runtimeapi.PortMapping) error {
	return h.eachFamily(ctx, ports, func(_ iptables.Family, mapped []mapping, requested []hostPort) error {
		// Only the mappings that take precedence over the sandbox's own count as conflicts.
		ownIndex := slices.IndexFunc(mapped, func(m mapping) bool { return m.network == h.Net.network() && m.sandbox == sandbox })
		return h.conflicts(mapped[:max(ownIndex, 0)], requested)
	})
}

// eachFamily calls check for each family of the network in which ports request a host port.
func (h HostPorts) eachFamily(ctx context.Context, ports []*runtimeapi.PortMapping, check func(family iptables.Family, mapped []mapping, requested []hostPort) error) error {
	for _, subnet := range h.Net.Subnets() {
		family := iptables.FamilyOf(subnet.Addr())
		requested := hostPorts(family, ports)
		if len(requested) == 0 {
			continue
		}
		nat, err := family.List(ctx, "nat")
		if err != nil {
			return err
		}
		if err := check(family, mappings(nat), requested); err != nil {
			return err
		}
	}
	return nil
}

// conflicts returns an error for each requested port that another network has mapped.
func (h HostPorts) conflicts(all []mapping, requested []hostPort) error {
	var errs []error
	for _, p := range requested {
		i := slices.IndexFunc(all, func(m mapping) bool { return m.network != h.Net.network() && m.overlaps(p) })
		if i < 0 {
			continue
		}
		owner := fmt.Sprintf("the CNI network %q", all[i].network)
		if id, ok := strings.CutPrefix(all[i].network, "holdfast-"); ok {
			owner = fmt.Sprintf("a pod of another node on this host, %s", id)
		}
		errs = append(errs, fmt.Errorf("host %s is in use by %s (sandbox %.12s)", p, owner, all[i].sandbox))
	}
	return errors.Join(errs...)
}

// hostPorts returns one family's host ports of CRI port mappings.
func hostPorts(family iptables.Family, ports []*runtimeapi.PortMapping) []hostPort {
	var all []hostPort
	for _, m := range ports {
		if m.GetHostPort() <= 0 {
			continue
		}
		p := hostPort{protocol: strings.ToLower(m.GetProtocol().String()), port: int(m.GetHostPort())}
		if m.GetHostIp() != "" {
			addr, err := netip.ParseAddr(m.GetHostIp())
			if err != nil || iptables.FamilyOf(addr.Unmap()) != family {
				continue
			}
			if !addr.IsUnspecified() {
				p.addr = addr.Unmap()
			}
		}
		all = append(all, p)
	}
	return all
}
