package netpolicy

import (
	"cmp"
	"net/netip"
	"slices"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"
)

// ports are the destination ports of a rule. The zero value matches all packets, of any protocol.
type ports struct {
	numbered map[v1.Protocol][]portRange // sorted and disjoint
	named    []portName                  // sorted and unique
}

// A portRange includes both of its ends.
type portRange struct{ first, last uint16 }

// A portName refers to the container ports of that name and protocol, in the pod that receives a connection.
type portName struct {
	protocol v1.Protocol
	name     string
}

func (n portName) compare(other portName) int {
	return cmp.Or(cmp.Compare(n.protocol, other.protocol), cmp.Compare(n.name, other.name))
}

func parsePorts(written []networkingv1.NetworkPolicyPort) ports {
	all := ports{numbered: map[v1.Protocol][]portRange{}}
	for _, p := range written {
		protocol := ptr.Deref(p.Protocol, v1.ProtocolTCP)
		switch {
		case p.Port == nil:
			all.numbered[protocol] = append(all.numbered[protocol], portRange{0, 65535})
		case p.Port.Type == intstr.String:
			all.named = append(all.named, portName{protocol, p.Port.StrVal})
		default:
			last := ptr.Deref(p.EndPort, p.Port.IntVal)
			all.numbered[protocol] = append(all.numbered[protocol], portRange{uint16(p.Port.IntVal), uint16(last)})
		}
	}

	for protocol, ranges := range all.numbered {
		all.numbered[protocol] = mergePorts(ranges)
	}
	slices.SortFunc(all.named, portName.compare)
	all.named = slices.Compact(all.named)
	return all
}

// mergePorts sorts ranges, and joins those that overlap or touch. It modifies its argument.
func mergePorts(ranges []portRange) []portRange {
	slices.SortFunc(ranges, func(a, b portRange) int { return cmp.Compare(a.first, b.first) })

	var merged []portRange
	for _, r := range ranges {
		i := len(merged) - 1
		if i >= 0 && int(r.first) <= int(merged[i].last)+1 {
			merged[i].last = max(merged[i].last, r.last)
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}

func (p ports) matchAll() bool { return len(p.numbered) == 0 && len(p.named) == 0 }

// match reports whether a container port is among the ports, by its number or its name.
func (p ports) match(port v1.ContainerPort) bool {
	number := uint16(port.ContainerPort)
	hasNumber := slices.ContainsFunc(p.numbered[port.Protocol], func(r portRange) bool { return r.first <= number && number <= r.last })
	return p.matchAll() || hasNumber || slices.Contains(p.named, portName{port.Protocol, port.Name})
}

// namedSockets returns the sockets that each port name stands for, sorted and unique.
func namedSockets(pods []pod) map[portName][]netip.AddrPort {
	sockets := map[portName][]netip.AddrPort{}
	for _, p := range pods {
		for _, port := range p.ports {
			name := portName{port.Protocol, port.Name}
			sockets[name] = append(sockets[name], netip.AddrPortFrom(p.addr, uint16(port.ContainerPort)))
		}
	}

	for name, list := range sockets {
		slices.SortFunc(list, netip.AddrPort.Compare)
		sockets[name] = slices.Compact(list)
	}
	return sockets
}
