package podnet

import "github.com/vishvananda/netlink"

// defaultMTU is Ethernet's, which pods get by default. minMTU is the minimum that IPv6 requires.
const (
	defaultMTU = 1500
	minMTU     = 1280
)

// UplinkMTU returns the MTU in bytes for pods if a default route's interface has a smaller one than
// Ethernet, as tunnels and some cloud networks do. Otherwise it returns 0.
func UplinkMTU() (int, error) {
	indexes, err := uplinks()
	if err != nil {
		return 0, err
	}
	smallest := 0
	for _, index := range indexes {
		link, err := netlink.LinkByIndex(index)
		if err != nil {
			continue // removed meanwhile
		}
		mtu := link.Attrs().MTU
		if mtu >= minMTU && mtu < defaultMTU && (smallest == 0 || mtu < smallest) {
			smallest = mtu
		}
	}
	return smallest, nil
}
