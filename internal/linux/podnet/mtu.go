package podnet

import (
	"cmp"

	"github.com/vishvananda/netlink"
)

const (
	// DefaultMTU is Ethernet's, which pods get by default.
	DefaultMTU = 1500
	// minMTU is the minimum that IPv6 requires.
	minMTU = 1280
)

// UplinkMTU returns the MTU for pods in bytes, or 0 if DefaultMTU fits. Pods need a smaller MTU if a
// default route in any routing table has one, as with VPNs and some cloud networks.
func (n Net) UplinkMTU() (int, error) {
	smallest := DefaultMTU
	for _, subnet := range n.Subnets() {
		routes, err := allRoutes(addressFamily(subnet.Addr()))
		if err != nil {
			return 0, err
		}
		for _, r := range routes {
			if p, ok := toPrefix(r.Dst); ok && p.Bits() >= minRouteBits {
				continue // This is not a default route.
			}
			for _, index := range nextHops(r) {
				if link, err := netlink.LinkByIndex(index); err == nil { // it may have been removed
					smallest = min(smallest, link.Attrs().MTU, cmp.Or(r.MTU, DefaultMTU))
				}
			}
		}
	}

	if smallest == DefaultMTU {
		return 0, nil
	}
	return max(smallest, minMTU), nil
}
