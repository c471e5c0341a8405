package podnet

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// HostAddresses returns the host's addresses of one family. external are the addresses by
// which other hosts reach this host: those of the interfaces with a default route. If there is no
// default route, they are those of the interfaces that are up and not a bridge.
//
// The first external address is the host's own: on the preferred interface, one from DHCP or a router if there is
// any, and else the oldest. So adding an address does not change it. All other addresses are sorted.
func HostAddresses(ipv6 bool) (all, external []netip.Addr, err error) {
	family := netlink.FAMILY_V4
	if ipv6 {
		family = netlink.FAMILY_V6
	}
	uplinks, err := uplinks(family)
	if err == nil && len(uplinks) == 0 {
		uplinks, err = activeInterfaces()
	}
	if err != nil {
		return nil, nil, err
	}

	addrs, err := addresses(nil, family)
	if err != nil {
		return nil, nil, fmt.Errorf("list addresses: %w", err)
	}
	if ipv6 {
		slices.Reverse(addrs) // The kernel lists IPv6 addresses from the newest.
	}
	slices.SortStableFunc(addrs, func(a, b netlink.Addr) int {
		byInterface := cmp.Compare(slices.Index(uplinks, a.LinkIndex), slices.Index(uplinks, b.LinkIndex))
		return cmp.Or(byInterface, cmp.Compare(a.Flags&unix.IFA_F_PERMANENT, b.Flags&unix.IFA_F_PERMANENT))
	})
	for _, a := range addrs {
		addr, _ := netip.AddrFromSlice(a.IP)
		addr = addr.Unmap()
		all = append(all, addr)
		temporary := ipv6 && a.Flags&(unix.IFA_F_TEMPORARY|unix.IFA_F_DEPRECATED) != 0
		if addr.IsGlobalUnicast() && !temporary && slices.Contains(uplinks, a.LinkIndex) && !slices.Contains(external, addr) {
			external = append(external, addr)
		}
	}
	slices.SortFunc(all, netip.Addr.Compare)
	if len(external) > 0 {
		slices.SortFunc(external[1:], netip.Addr.Compare)
	}
	return slices.Compact(all), external, nil
}

// activeInterfaces returns the indexes of the interfaces that are up and not a bridge. Its cost grows
// with the pods, each of which has an interface.
func activeInterfaces() ([]int, error) {
	links, err := interfaces()
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	var indexes []int
	for _, link := range links {
		if link.Type() != "bridge" && link.Attrs().Flags&net.FlagUp != 0 {
			indexes = append(indexes, link.Attrs().Index)
		}
	}
	return indexes, nil
}

// Uplink returns the name of an interface that has an IPv4 default route, or "".
func Uplink() string {
	indexes, _ := uplinks(netlink.FAMILY_V4) // without routes there is no uplink
	for _, index := range indexes {
		if link, err := netlink.LinkByIndex(index); err == nil {
			return link.Attrs().Name
		}
	}
	return ""
}

// uplinks returns the indexes of the interfaces that have a default route.
func uplinks(family int) ([]int, error) {
	routes, err := consistentDump(func() ([]netlink.Route, error) { return netlink.RouteList(nil, family) })
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	var indexes []int
	for _, r := range routes {
		if p, ok := toPrefix(r.Dst); !ok || p.Bits() == 0 {
			indexes = append(indexes, nextHops(r)...)
		}
	}
	return indexes, nil
}

// Entrances returns the names of the interfaces through which other hosts connect to this host in one IP family: those
// with a global address. A bridge counts only if it has a default route, because the others serve containers and guests.
func Entrances(ipv6 bool) ([]string, error) {
	family := netlink.FAMILY_V4
	if ipv6 {
		family = netlink.FAMILY_V6
	}
	uplinks, err := uplinks(family)
	if err != nil {
		return nil, err
	}
	addrs, err := addresses(nil, family)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}

	var names []string
	for _, a := range addrs {
		if !a.IP.IsGlobalUnicast() {
			continue
		}
		link, err := netlink.LinkByIndex(a.LinkIndex)
		if err != nil {
			continue // The interface has just been removed.
		}
		if link.Attrs().Flags&net.FlagLoopback == 0 && (link.Type() != "bridge" || slices.Contains(uplinks, a.LinkIndex)) {
			names = append(names, link.Attrs().Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
