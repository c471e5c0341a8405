package podnet

import "github.com/vishvananda/netlink"

// usualMTU is that of Ethernet, which pods have unless told otherwise; leastMTU
// is what IPv6 asks of every link.
const (
	usualMTU = 1500
	leastMTU = 1280
)

// UplinkMTU returns the MTU, in bytes, that pods must have because the interface
// of the default route has a smaller one than usual, as a tunnel or a cloud's
// network does. It is 0 where they may have the usual one, or where there is no
// uplink.
func UplinkMTU() (int, error) {
	indexes, err := uplinks()
	if err != nil {
		return 0, err
	}
	least := 0
	for _, index := range indexes {
		link, err := netlink.LinkByIndex(index)
		if err != nil {
			continue // it went meanwhile
		}
		mtu := link.Attrs().MTU
		if mtu >= leastMTU && mtu < usualMTU && (least == 0 || mtu < least) {
			least = mtu
		}
	}
	return least, nil
}
