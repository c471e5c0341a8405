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
	requested := hostPorts(ports)
	if len(requested) == 0 {
		return nil, nil
	}
	for _, p := range requested {
		if p.protocol == "tcp" && slices.Contains(h.Net.AgentPorts, p.port) {
			return nil, fmt.Errorf("host %s is used by the node's API server or kubelet: choose another hostPort", p)
		}
	}
	nat, err := iptables.List(ctx, "nat")
	if err != nil {
		return nil, err
	}
	if err := h.conflicts(mappings(nat), requested); err != nil {
		return nil, err
	}
	return describeListeners(requested)
}

// Confirm repeats Check after a sandbox's ports are mapped. If two networks mapped a port
// concurrently, the second gets the error.
func (h HostPorts) Confirm(ctx context.Context, sandbox string, ports []*runtimeapi.PortMapping) error {
	requested := hostPorts(ports)
	if len(requested) == 0 {
		return nil
	}
	nat, err := iptables.List(ctx, "nat")
	if err != nil {
		return err
	}
	all := mappings(nat)
	owned := slices.IndexFunc(all, func(m mapping) bool { return m.network == h.Net.network() && m.sandbox == sandbox })
	return h.conflicts(all[:max(owned, 0)], requested)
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

// hostPorts returns the IPv4 host ports of CRI port mappings.
func hostPorts(ports []*runtimeapi.PortMapping) []hostPort {
	var all []hostPort
	for _, m := range ports {
		if m.GetHostPort() <= 0 {
			continue
		}
		p := hostPort{protocol: strings.ToLower(m.GetProtocol().String()), port: int(m.GetHostPort())}
		if m.GetHostIp() != "" {
			addr, err := netip.ParseAddr(m.GetHostIp())
			if err != nil || !addr.Is4() {
				continue
			}
			if !addr.IsUnspecified() {
				p.addr = addr
			}
		}
		all = append(all, p)
	}
	return all
}
