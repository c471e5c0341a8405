package podnet

import (
	"fmt"
	"net"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestHostsOwnAddressComesFirst(t *testing.T) {
	enterNewNamespace(t)
	attrs := netlink.NewLinkAttrs()
	attrs.Name = "up0"
	uplink := &netlink.Veth{LinkAttrs: attrs, PeerName: "peer0"}
	testkit.Must(t, netlink.LinkAdd(uplink))
	testkit.Must(t, netlink.LinkSetUp(uplink))
	add := func(prefix string, leaseSeconds int) {
		t.Helper()
		addr := &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix(prefix)), ValidLft: leaseSeconds, PreferedLft: leaseSeconds}
		testkit.Must(t, netlink.AddrAdd(uplink, addr))
	}
	want := func(when, want string) {
		t.Helper()
		if _, got, err := HostAddresses(false); err != nil || fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, %v; want %s", when, got, err, want)
		}
	}

	add("192.0.2.20/24", 0)
	testkit.Must(t, netlink.RouteAdd(&netlink.Route{LinkIndex: uplink.Index, Gw: net.IPv4(192, 0, 2, 1)}))
	add("192.0.2.9/24", 0)
	add("192.0.2.5/32", 0)
	want("with further addresses", "[192.0.2.20 192.0.2.5 192.0.2.9]")
	add("192.0.2.100/24", 3600)
	want("with a lease that came late", "[192.0.2.100 192.0.2.5 192.0.2.9 192.0.2.20]")
}
