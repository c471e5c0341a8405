package netpolicy

import (
	"net"
	"net/netip"

	networkingv1 "k8s.io/api/networking/v1"
	netutils "k8s.io/utils/net"
)

// An addrRange includes both of its ends, which are of one family.
type addrRange struct{ first, last netip.Addr }

func (r addrRange) contains(addr netip.Addr) bool {
	return r.first.Compare(addr) <= 0 && addr.Compare(r.last) <= 0
}

// parseRange accepts the forms of CIDR that the API has ever stored.
func parseRange(cidr string) (r addrRange, ok bool) {
	_, network, err := netutils.ParseCIDRSloppy(cidr)
	if err != nil {
		return r, false
	}
	last := make(net.IP, len(network.IP))
	for i := range last {
		last[i] = network.IP[i] | ^network.Mask[i]
	}
	r.first, _ = netip.AddrFromSlice(network.IP)
	r.last, _ = netip.AddrFromSlice(last)
	if r.first.Is4In6() && r.last.Is4In6() {
		r = addrRange{r.first.Unmap(), r.last.Unmap()}
	}
	return r, true
}

// blockRanges returns what remains of a block after its exceptions. An invalid block is empty.
func blockRanges(block *networkingv1.IPBlock) []addrRange {
	whole, ok := parseRange(block.CIDR)
	if !ok {
		return nil
	}
	ranges := []addrRange{whole}
	for _, cidr := range block.Except {
		hole, ok := parseRange(cidr)
		if !ok {
			return nil
		}
		ranges = subtract(ranges, hole)
	}
	return ranges
}

func subtract(ranges []addrRange, hole addrRange) []addrRange {
	var rest []addrRange
	for _, r := range ranges {
		if hole.last.Less(r.first) || r.last.Less(hole.first) {
			rest = append(rest, r)
			continue
		}
		if r.first.Less(hole.first) {
			rest = append(rest, addrRange{r.first, hole.first.Prev()})
		}
		if hole.last.Less(r.last) {
			rest = append(rest, addrRange{hole.last.Next(), r.last})
		}
	}
	return rest
}
