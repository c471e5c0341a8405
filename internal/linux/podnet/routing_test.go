package podnet

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"
)

func TestEnsureBridgeRestoresRoutes(t *testing.T) {
	enterNewNamespace(t)
	n := Net{Bridge: "hf-routes", Subnet: netip.MustParsePrefix("10.77.0.0/24")}
	if HasIPv6() {
		n.SubnetIPv6 = netip.MustParsePrefix("fd00:77::/64")
	}
	ensure := func(want bool) {
		t.Helper()
		if changed, err := n.ensureBridge(); err != nil || changed != want {
			t.Fatalf("got changed %v, %v; want %v", changed, err, want)
		}
	}
	ensure(true)
	ensure(false)
	bridge, err := netlink.LinkByName(n.Bridge)
	if err != nil {
		t.Fatal(err)
	}
	for _, subnet := range n.Subnets() {
		if err := netlink.RouteDel(&netlink.Route{LinkIndex: bridge.Attrs().Index, Dst: ipNet(subnet), Scope: netlink.SCOPE_NOWHERE}); err != nil {
			t.Fatal(err)
		}
		ensure(true)
		ensure(false)
		routes, err := netlink.RouteGet(gateway(subnet).Next().AsSlice())
		if err != nil || routes[0].LinkIndex != bridge.Attrs().Index {
			t.Errorf("%s is routed by %v, %v; want the bridge", subnet, routes, err)
		}
	}
}
