package netpolicy

import (
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/google/nftables"
)

// A keySet is a set of the table, with its elements.
type keySet struct {
	*nftables.Set
	elements []nftables.SetElement
}

// matchAddresses matches one of a packet's addresses against sorted, disjoint ranges. Without ranges it matches all.
func (c *content) matchAddresses(s side, ranges []addrRange) clause {
	switch len(ranges) {
	case 0:
		return nil
	case 1:
		return matchRange(s, ranges[0])
	}

	// The kernel stores a range as its first key and the key after its last, if there is such a key.
	var elements []nftables.SetElement
	for _, r := range ranges {
		elements = append(elements, nftables.SetElement{Key: r.first.AsSlice()})
		if end := r.last.Next(); end.IsValid() {
			elements = append(elements, nftables.SetElement{Key: end.AsSlice(), IntervalEnd: true})
		}
	}
	sample := ranges[0].first
	set := c.set(nftables.Set{KeyType: addressType(sample), Interval: true}, elements)
	return clause{loadAddress(s, sample, 1), lookup(set)}
}

// matchPorts matches the destination port against sorted, disjoint ranges.
func (c *content) matchPorts(ranges []portRange) clause {
	if len(ranges) == 1 {
		return clause{loadPort(1), between(portBytes(ranges[0].first), portBytes(ranges[0].last))}
	}

	var elements []nftables.SetElement
	for _, r := range ranges {
		elements = append(elements, nftables.SetElement{Key: portBytes(r.first)})
		if r.last < math.MaxUint16 {
			elements = append(elements, nftables.SetElement{Key: portBytes(r.last + 1), IntervalEnd: true})
		}
	}
	set := c.set(nftables.Set{KeyType: nftables.TypeInetService, Interval: true}, elements)
	return clause{loadPort(1), lookup(set)}
}

// matchSockets matches the destination's address and port together.
func (c *content) matchSockets(sockets []netip.AddrPort) clause {
	padding := make([]byte, 2) // each part of a key fills whole registers of four bytes
	var elements []nftables.SetElement
	for _, socket := range sockets {
		elements = append(elements, nftables.SetElement{Key: slices.Concat(socket.Addr().AsSlice(), portBytes(socket.Port()), padding)})
	}

	sample := sockets[0].Addr()
	set := c.set(nftables.Set{KeyType: nftables.MustConcatSetType(addressType(sample), nftables.TypeInetService)}, elements)
	return clause{loadAddress(destination, sample, 1), loadPort(registerAfter(sample)), lookup(set)}
}

// set completes a set of which only the kind is given. It returns one set for equal elements, however many rules use it.
func (c *content) set(set nftables.Set, elements []nftables.SetElement) *nftables.Set {
	identity := []byte(set.KeyType.Name + ":")
	for _, element := range elements {
		identity = append(identity, element.Key...)
	}
	if existing, ok := c.index[string(identity)]; ok {
		return existing
	}

	set.Table = c.table
	set.ID = uint32(len(c.sets) + 1)
	set.Name = fmt.Sprint("set", set.ID, c.suffix())
	set.Constant = true
	c.sets = append(c.sets, keySet{&set, elements})
	c.index[string(identity)] = &set
	return &set
}
