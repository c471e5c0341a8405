package serviceproxy

import (
	"errors"
	"maps"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// udpRoutes maps UDP frontends to the endpoints that their flows may lead to.
//
// A UDP flow has no end: as long as a client sends, its conntrack entry pins it to a
// removed endpoint, or to no endpoint if the flow started before the rule existed.
type udpRoutes map[frontend][]netip.AddrPort

func (n Network) udpRoutes(ports []*servicePort, bindings []binding, dns netip.AddrPort) udpRoutes {
	routes := udpRoutes{}
	for _, port := range ports {
		if port.clusterIP.protocol == "udp" {
			routes[port.clusterIP] = port.serving
		}
	}
	for _, b := range bindings {
		if b.protocol == "udp" {
			routes[b.frontend] = b.target.serving
		}
	}
	if dns.IsValid() {
		routes[frontend{"udp", n.gateway(), dnsPort}] = []netip.AddrPort{dns}
	}
	return routes
}

func (r udpRoutes) equal(other udpRoutes) bool { return maps.EqualFunc(r, other, slices.Equal) }

// staleFlows selects the conntrack entries that contradict the current routes.
type staleFlows struct {
	network           Network
	previous, current udpRoutes
	hostAddresses     []netip.Addr
}

// isStale reports whether a flow contradicts the current routes. Its arguments are the flow's client,
// the destination that it sends to, and the source of the replies, which is the endpoint.
func (s staleFlows) isStale(client netip.Addr, destination, endpoint netip.AddrPort) bool {
	if s.network.ServiceRange.Contains(destination.Addr()) && !s.network.reachesClusterIPs(client) {
		return false // a flow of another cluster with the same range
	}
	candidates := []frontend{{"udp", destination.Addr(), destination.Port()}}
	if destination.Addr().IsLoopback() || slices.Contains(s.hostAddresses, destination.Addr()) {
		candidates = append(candidates, frontend{protocol: "udp", port: destination.Port()})
	}
	for _, f := range candidates {
		if endpoints, ok := s.current[f]; ok {
			return !slices.Contains(endpoints, endpoint)
		}
		if endpoints, ok := s.previous[f]; ok && slices.Contains(endpoints, endpoint) {
			return true // The frontend has been removed.
		}
	}
	return false
}

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (s staleFlows) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	return flow.Forward.Protocol == unix.IPPROTO_UDP && s.isStale(
		toAddr(flow.Forward.SrcIP),
		netip.AddrPortFrom(toAddr(flow.Forward.DstIP), flow.Forward.DstPort),
		netip.AddrPortFrom(toAddr(flow.Reverse.SrcIP), flow.Reverse.SrcPort),
	)
}

// pendingConnections selects the TCP connections that a Service has sent to one of the addresses,
// and that have had no answer. Their retransmissions would reach the address's next pod.
type pendingConnections []netip.Addr

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (p pendingConnections) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	tcp, ok := flow.ProtoInfo.(*netlink.ProtoInfoTCP)
	if !ok || tcp.State != nl.TCP_CONNTRACK_SYN_SENT {
		return false
	}
	endpoint := toAddr(flow.Reverse.SrcIP)
	isTranslated := endpoint != toAddr(flow.Forward.DstIP)
	return isTranslated && slices.Contains(p, endpoint)
}

// deleteFlows deletes the conntrack entries that the filter selects.
func (n Network) deleteFlows(filter netlink.CustomConntrackFilter) error {
	_, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, netlink.InetFamily(n.addressFamily()), filter)
	if errors.Is(err, unix.ENOENT) {
		return nil // an entry expired meanwhile
	}
	return err
}
