package podnet

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
)

// HostAddresses returns the sorted IPv4 addresses of the host, and those of them by
// which other hosts reach it. The latter are the addresses of the interfaces with a
// default route or, without one, of the interfaces that are up and not a bridge.
func HostAddresses() (all, external []netip.Addr, err error) {
	links, err := interfaces()
	if err != nil {
		return nil, nil, fmt.Errorf("list interfaces: %w", err)
	}
	uplinks, err := uplinks()
	if err != nil {
		return nil, nil, err
	}
	if len(uplinks) == 0 {
		for _, link := range links {
			if link.Type() != "bridge" && link.Attrs().Flags&net.FlagUp != 0 {
				uplinks = append(uplinks, link.Attrs().Index)
			}
		}
	}
	addrs, err := addresses(nil)
	if err != nil {
		return nil, nil, fmt.Errorf("list addresses: %w", err)
	}
	for _, a := range addrs {
		addr, _ := netip.AddrFromSlice(a.IP.To4())
		all = append(all, addr)
		if addr.IsGlobalUnicast() && slices.Contains(uplinks, a.LinkIndex) {
			external = append(external, addr)
		}
	}
	slices.SortFunc(all, netip.Addr.Compare)
	slices.SortFunc(external, netip.Addr.Compare)
	return slices.Compact(all), slices.Compact(external), nil
}

// uplinks returns the indexes of the interfaces that have a default route.
func uplinks() ([]int, error) {
	routes, err := consistentDump(func() ([]netlink.Route, error) { return netlink.RouteList(nil, netlink.FAMILY_V4) })
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	var indexes []int
	for _, r := range routes {
		if p, ok := prefix(r.Dst); (!ok || p.Bits() == 0) && r.LinkIndex != 0 {
			indexes = append(indexes, r.LinkIndex)
		}
	}
	return indexes, nil
}
