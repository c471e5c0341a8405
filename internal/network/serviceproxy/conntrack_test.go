package serviceproxy

import (
	"net"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
)

func TestIsStale(t *testing.T) {
	addr, addrPort := netip.MustParseAddr, netip.MustParseAddrPort
	endpoints := []netip.AddrPort{addrPort("10.77.0.2:53")}
	flows := staleFlows{
		network: testNetwork, hostAddresses: []netip.Addr{addr("192.0.2.2")},
		previous: udpRoutes{{"udp", addr("10.96.0.9"), 53}: endpoints, {protocol: "udp", port: 123}: endpoints},
		current:  udpRoutes{{"udp", addr("10.96.0.8"), 53}: endpoints, {protocol: "udp", port: 53}: endpoints},
	}
	for _, tc := range []struct {
		name, client, destination, endpoint string
		want                                bool
	}{
		{"current endpoint", "10.77.0.5", "10.96.0.8:53", "10.77.0.2:53", false},
		{"removed endpoint", "10.77.0.5", "10.96.0.8:53", "10.77.0.3:53", true},
		{"deleted Service", "10.77.0.5", "10.96.0.9:53", "10.77.0.2:53", true},
		{"another cluster's client", "10.42.0.5", "10.96.0.8:53", "10.42.0.3:53", false},
		{"untranslated host port", "192.0.2.1", "192.0.2.2:53", "192.0.2.2:53", true},
		{"the same port of another host", "10.77.0.5", "192.0.2.1:53", "192.0.2.1:53", false},
		{"host port that went to a daemon", "192.0.2.1", "192.0.2.2:123", "192.0.2.2:123", false},
	} {
		if got := flows.isStale(addr(tc.client), addrPort(tc.destination), addrPort(tc.endpoint)); got != tc.want {
			t.Errorf("%s: got %t, want %t", tc.name, got, tc.want)
		}
	}
}

func TestPendingConnections(t *testing.T) {
	gone := pendingConnections{netip.MustParseAddr("10.77.0.2")}
	for _, tc := range []struct {
		name, destination, endpoint string
		state                       uint8
		want                        bool
	}{
		{"unanswered", "10.96.0.8", "10.77.0.2", nl.TCP_CONNTRACK_SYN_SENT, true},
		{"established", "10.96.0.8", "10.77.0.2", nl.TCP_CONNTRACK_ESTABLISHED, false},
		{"another endpoint", "10.96.0.8", "10.77.0.3", nl.TCP_CONNTRACK_SYN_SENT, false},
		{"not through a Service", "10.77.0.2", "10.77.0.2", nl.TCP_CONNTRACK_SYN_SENT, false},
	} {
		flow := &netlink.ConntrackFlow{
			Forward:   netlink.IPTuple{DstIP: net.ParseIP(tc.destination)},
			Reverse:   netlink.IPTuple{SrcIP: net.ParseIP(tc.endpoint)},
			ProtoInfo: &netlink.ProtoInfoTCP{State: tc.state},
		}
		if got := gone.MatchConntrackFlow(flow); got != tc.want {
			t.Errorf("%s: got %t, want %t", tc.name, got, tc.want)
		}
	}
}
