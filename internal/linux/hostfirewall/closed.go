package hostfirewall

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/latechain"
)

// A Port is a published port of the host.
type Port struct {
	// Protocol is tcp, udp or sctp.
	Protocol string
	Number   int
	// Endpoints are the sockets to which the port's connections are translated.
	Endpoints []netip.AddrPort
}

// An Inbound evaluates the owner's iptables rules for the connections of other hosts to published ports.
// The zero value finds no rule.
type Inbound struct {
	bridge     string
	subnet     netip.Prefix
	interfaces []string
	// views has the owner's rules by built-in chain.
	views map[string]view
}

type view struct {
	rules      map[string][]iptables.Rule
	translated *table
}

// NewInbound prepares the evaluation of a filter table. subnet is that of the pods on bridge, and interfaces are those
// through which other hosts connect.
func NewInbound(filter iptables.Table, bridge string, subnet netip.Prefix, interfaces []string) Inbound {
	if len(filter.Opaque) > 0 {
		return Inbound{} // an unknown rule may accept anything
	}
	in := Inbound{bridge: bridge, subnet: subnet, interfaces: interfaces, views: map[string]view{}}
	for _, parent := range []string{"INPUT", "FORWARD"} {
		owners := latechain.OwnersView(filter, parent)
		in.views[parent] = view{owners.ByChain(), translate(owners)}
	}
	return in
}

// ClosingRule returns a rule that drops connections to a port, if the rules certainly drop all of them. Otherwise it
// returns "".
func (in Inbound) ClosingRule(port Port) string {
	var closing []string
	for _, endpoint := range port.Endpoints {
		for _, from := range in.interfaces {
			p := packet{
				in: from, network: familyOf(endpoint.Addr()), protocol: port.Protocol, dnat: true,
				destination: endpoint.Addr(), port: int(endpoint.Port()), originalPort: port.Number,
			}
			parent := "FORWARD"
			switch {
			case endpoint.Addr() == in.subnet.Masked().Addr().Next(): // a pod on the host's network
				parent = "INPUT"
			case in.subnet.Contains(endpoint.Addr()):
				p.out = in.bridge
			default:
				return "" // The route to another host is unknown.
			}

			v := in.views[parent]
			at, isDropped := v.translated.lastDrop(parent, p)
			if !isDropped {
				return ""
			}
			closing = slices.Concat([]string{"-A", at.chain}, v.rules[at.chain][at.index].Args)
		}
	}
	return strings.Join(closing, " ")
}

const closedRemedy = "remove or narrow the rule; if only this host is meant to connect, add this problem's code to silences in the configuration"

// ClosedProblems returns a problem for each rule, given the names of the ports that each closes. They are warnings,
// because the owner may want only the host itself to use the ports.
func ClosedProblems(family iptables.Family, portsByRule map[string][]string) []health.Problem {
	const mostNames = 8
	var problems []health.Problem
	for _, rule := range slices.Sorted(maps.Keys(portsByRule)) {
		ports := slices.Compact(slices.Sorted(slices.Values(portsByRule[rule])))
		if len(ports) > mostNames {
			ports = append(ports[:mostNames], fmt.Sprintf("%d more", len(ports)-mostNames))
		}
		problems = append(problems, health.Problem{
			Code: health.PortClosedByFirewall, Severity: health.Warning,
			Message: "no other host reaches " + strings.Join(ports, ", ") + ", because of the " + string(family) + " rule " + rule,
			Hint:    closedRemedy,
		})
	}
	return problems
}
