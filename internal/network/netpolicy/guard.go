package netpolicy

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// A guard is the desired state of a table of the family bridge or netdev. Policies identify a pod by its address, but a
// container with NET_RAW, a default capability, can send from any address. So the guard drops a pod's packets
// whose source is another address of the pod subnets. Other sources pass, because a VPN pod routes them.
//
// Only those families see the port through which a packet has entered the bridge.
type guard struct {
	subnets []netip.Prefix
	// senders are sorted by port.
	senders []sender
}

// A sender is a pod's port of the bridge, with the pod's addresses.
type sender struct {
	port      string
	addresses []netip.Addr
}

const chainPrerouting = "prerouting"

// bridgeFilterPriority is NF_BR_PRI_FILTER_BRIDGED. It precedes br_netfilter, so conntrack never sees a forged packet.
const bridgeFilterPriority = -200

func newGuard(subnets []netip.Prefix, sandboxes map[string]*sandbox) guard {
	g := guard{subnets: subnets}
	for _, s := range sandboxes {
		if s.port != "" && len(s.addresses) > 0 {
			g.senders = append(g.senders, sender{s.port, s.addresses})
		}
	}
	slices.SortFunc(g.senders, func(a, b sender) int { return cmp.Compare(a.port, b.port) })
	return g
}

func (g guard) render(c *content) {
	sources := c.addChain("sources")
	if c.table.Family == nftables.TableFamilyNetdev {
		for _, s := range g.senders {
			c.addBaseChain(s.port, nftables.ChainHookIngress, nftables.ChainPriorityFilter).Device = s.port
			c.add(s.port, "revision "+c.revision, jump(sources))
		}
	} else {
		c.addBaseChain(chainPrerouting, nftables.ChainHookPrerouting, nftables.ChainPriorityRef(bridgeFilterPriority))
		c.add(chainPrerouting, "revision "+c.revision, c.matchSenders(g.senders), jump(sources))
	}

	// br_netfilter lets a frame with a VLAN tag bypass the policies, and its receiver ignores a tag with the ID 0.
	for _, tag := range []uint16{unix.ETH_P_8021Q, unix.ETH_P_8021AD} {
		c.add(sources, "VLAN tag", matchOuterEtherType(tag), drop())
	}

	for _, subnet := range g.subnets {
		addr := subnet.Addr()
		load := func(register uint32) expr.Any { return loadAddress(source, addr, register) }
		if addr.Is4() {
			g.dropForged(c, sources, subnet, unix.ETH_P_IP, load)
			g.dropForged(c, sources, subnet, unix.ETH_P_ARP, loadARPSender)
		} else {
			g.dropForged(c, sources, subnet, unix.ETH_P_IPV6, load)
		}
	}
}

// dropForged drops the frames of one type whose source address is in subnet, unless it is the sender's own.
// load loads that address into a register.
func (g guard) dropForged(c *content, chain string, subnet netip.Prefix, etherType uint16, load func(register uint32) expr.Any) {
	var own []nftables.SetElement
	for _, s := range g.senders {
		if i := slices.IndexFunc(s.addresses, subnet.Contains); i >= 0 {
			own = append(own, nftables.SetElement{Key: slices.Concat(interfaceKey(s.port), s.addresses[i].AsSlice())})
		}
	}
	set := c.set(nftables.Set{KeyType: nftables.MustConcatSetType(nftables.TypeIFName, addressType(subnet.Addr()))}, own)
	r, _ := parseRange(subnet.String())

	hasType := matchMeta(expr.MetaKeyPROTOCOL, binary.BigEndian.AppendUint16(nil, etherType)...)
	inSubnet := clause{load(1), between(r.first.AsSlice(), r.last.AsSlice())}
	notOwn := clause{
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, load(unix.NFT_REG_2),
		&expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID, Invert: true},
	}
	c.add(chain, "forged source address", hasType, inSubnet, notOwn, drop())
}

// matchSenders matches the frames that have entered a bridge through the port of one of the senders.
func (c *content) matchSenders(senders []sender) clause {
	var ports []nftables.SetElement
	for _, s := range senders {
		ports = append(ports, nftables.SetElement{Key: interfaceKey(s.port)})
	}
	set := c.set(nftables.Set{KeyType: nftables.TypeIFName, KeyByteOrder: binaryutil.NativeEndian}, ports)
	set.Constant = false // The library would declare the keys big-endian, and nft would list empty names.
	return clause{&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, lookup(set)}
}

// matchOuterEtherType matches the type that follows a frame's MAC addresses.
func matchOuterEtherType(etherType uint16) clause {
	return clause{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseLLHeader, Offset: 12, Len: 2},
		&expr.Cmp{Register: 1, Data: binary.BigEndian.AppendUint16(nil, etherType)},
	}
}

// loadARPSender loads the IPv4 address of an ARP packet's sender into a register.
func loadARPSender(register uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: 14, Len: 4}
}
