package serviceproxy

import (
	"net/netip"
	"testing"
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
