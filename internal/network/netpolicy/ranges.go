package netpolicy

import (
	"net"
	"net/netip"
	"slices"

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
	rest, ok := parseRange(block.CIDR)
	if !ok {
		return nil
	}
	var holes []addrRange
	for _, cidr := range block.Except {
		hole, ok := parseRange(cidr)
		if !ok {
			return nil
		}
		holes = append(holes, hole)
	}

	var ranges []addrRange
	for _, hole := range mergeRanges(holes) {
		if hole.last.Less(rest.first) || rest.last.Less(hole.first) {
			continue
		}
		if rest.first.Less(hole.first) {
			ranges = append(ranges, addrRange{rest.first, hole.first.Prev()})
		}
		if !hole.last.Less(rest.last) {
			return ranges
		}
		rest.first = hole.last.Next()
	}
	return append(ranges, rest)
}

// mergeRanges sorts ranges, and joins those that overlap or touch. It modifies its argument.
func mergeRanges(ranges []addrRange) []addrRange {
	slices.SortFunc(ranges, func(a, b addrRange) int { return a.first.Compare(b.first) })

	var merged []addrRange
	for _, r := range ranges {
		i := len(merged) - 1
		switch {
		case i < 0 || (merged[i].last.Less(r.first) && merged[i].last.Next() != r.first):
			merged = append(merged, r)
		case merged[i].last.Less(r.last):
			merged[i].last = r.last
		}
	}
	return merged
}

// rangesOf returns the fewest ranges that hold exactly the given addresses.
func rangesOf(list []netip.Addr) []addrRange {
	ranges := make([]addrRange, len(list))
	for i, addr := range list {
		ranges[i] = addrRange{addr, addr}
	}
	return mergeRanges(ranges)
}
