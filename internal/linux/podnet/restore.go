package podnet

import (
	"context"
	"net/netip"
	"slices"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// A Sandbox is a pod that has addresses of the network.
type Sandbox struct {
	ID string
	// Addresses and Ports are empty until its network is set up.
	Addresses []netip.Addr
	Ports     []*runtimeapi.PortMapping
}

// AuditHostPorts compares the rules of the portmap plugin with the sandboxes. It removes the
// mappings of unknown sandboxes, which appear when a firewall restores a saved ruleset. It returns the
// IDs of the sandboxes whose mappings are incomplete. list is called after the rules are read, so that
// a sandbox that is just starting does not count as unknown.
func (n Net) AuditHostPorts(ctx context.Context, list func() ([]Sandbox, error)) (incomplete []string, err error) {
	for _, subnet := range n.Subnets() {
		family := iptables.FamilyOf(subnet.Addr())
		nat, err := n.Tables.List(ctx, family, "nat")
		if err != nil {
			return nil, err
		}
		sandboxes, err := list()
		if err != nil {
			return nil, err
		}
		if err := n.removeMappings(ctx, family, nat, sandboxes); err != nil {
			return nil, err
		}
		all := mappings(nat)
		hasSharedChains := hasHostPortChains(nat)
		for _, s := range sandboxes {
			if !slices.ContainsFunc(s.Addresses, subnet.Contains) || slices.Contains(incomplete, s.ID) {
				continue
			}
			isMissing := func(p hostPort) bool {
				isMapped := slices.ContainsFunc(all, func(m mapping) bool { return m.sandbox == s.ID && m.hostPort == p })
				return !hasSharedChains || !isMapped
			}
			if slices.ContainsFunc(hostPorts(family, s.Ports), isMissing) {
				incomplete = append(incomplete, s.ID)
			}
		}
	}
	return incomplete, nil
}

// hasHostPortChains reports whether the rules that all mappings depend on are in place.
func hasHostPortChains(nat iptables.Table) bool {
	// Each pair is a chain and a target that one of its rules must have.
	for _, link := range [][2]string{
		{"PREROUTING", dnatChain}, {"OUTPUT", dnatChain}, {"POSTROUTING", masqueradeChain}, {masqueradeChain, "MASQUERADE"}, {markChain, "MARK"},
	} {
		if !slices.ContainsFunc(nat.Rules, func(r iptables.Rule) bool { return r.Chain == link[0] && r.Value("-j") == link[1] }) {
			return false
		}
	}
	return true
}
