package netpolicy

import (
	"encoding/binary"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
)

// A clause is a part of an nftables rule: a match or a verdict. Matches load into register 1.
type clause = []expr.Any

// A side is one of the two addresses of a packet.
type side int

const (
	source side = iota
	destination
)

func verdict(kind expr.VerdictKind) clause { return clause{&expr.Verdict{Kind: kind}} }

func jump(chain string) clause { return clause{&expr.Verdict{Kind: expr.VerdictJump, Chain: chain}} }

func drop() clause { return clause{&expr.Counter{}, &expr.Verdict{Kind: expr.VerdictDrop}} }

func matchMeta(key expr.MetaKey, value ...byte) clause {
	return clause{&expr.Meta{Key: key, Register: 1}, &expr.Cmp{Register: 1, Data: value}}
}

func matchInterface(key expr.MetaKey, name string) clause {
	return matchMeta(key, interfaceKey(name)...)
}

// interfaceKey returns the name of an interface as the kernel compares it.
func interfaceKey(name string) []byte {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, name)
	return padded
}

// matchFamily matches the packets of sample's IP family. It must precede the matches of addresses.
func matchFamily(sample netip.Addr) clause {
	if sample.Is4() {
		return matchMeta(expr.MetaKeyNFPROTO, unix.NFPROTO_IPV4)
	}
	return matchMeta(expr.MetaKeyNFPROTO, unix.NFPROTO_IPV6)
}

func matchEstablished() clause {
	mask := binary.NativeEndian.AppendUint32(nil, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED)
	zero := make([]byte, 4)
	return clause{
		&expr.Ct{Key: expr.CtKeySTATE, Register: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: mask, Xor: zero},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: zero},
	}
}

// matchNeighbourDiscovery matches the ICMPv6 types that do the work of ARP and IGMP.
func matchNeighbourDiscovery() clause {
	const listenerQuery, listenerReportV2 = 130, 143
	return append(matchMeta(expr.MetaKeyL4PROTO, unix.IPPROTO_ICMPV6),
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Len: 1},
		between([]byte{listenerQuery}, []byte{listenerReportV2}))
}

// matchProtocol must precede the matches of ports.
func matchProtocol(protocol v1.Protocol) clause {
	var number byte
	switch protocol {
	case v1.ProtocolTCP:
		number = unix.IPPROTO_TCP
	case v1.ProtocolUDP:
		number = unix.IPPROTO_UDP
	case v1.ProtocolSCTP:
		number = unix.IPPROTO_SCTP
	}
	return matchMeta(expr.MetaKeyL4PROTO, number)
}

// loadPort loads a packet's destination port into a register.
func loadPort(register uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2}
}

func portBytes(port uint16) []byte { return binary.BigEndian.AppendUint16(nil, port) }

func matchRange(s side, r addrRange) clause {
	return clause{loadAddress(s, r.first, 1), between(r.first.AsSlice(), r.last.AsSlice())}
}

func between(first, last []byte) expr.Any {
	if string(first) == string(last) {
		return &expr.Cmp{Register: 1, Data: first}
	}
	return &expr.Range{Register: 1, FromData: first, ToData: last}
}

// loadAddress loads a packet's source or destination address into a register. sample is any address of the
// packet's IP family.
func loadAddress(s side, sample netip.Addr, register uint32) expr.Any {
	// offset is the position of the source address in the IP header. The destination follows it directly.
	offset := uint32(12)
	size := uint32(4)
	if sample.Is6() {
		offset = 8
		size = 16
	}
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: offset + uint32(s)*size, Len: size}
}

// registerAfter returns the register that directly follows an address in register 1.
func registerAfter(sample netip.Addr) uint32 {
	if sample.Is6() {
		return unix.NFT_REG_2
	}
	return unix.NFT_REG32_01
}

func lookup(set *nftables.Set) expr.Any {
	return &expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID}
}

func addressType(sample netip.Addr) nftables.SetDatatype {
	if sample.Is4() {
		return nftables.TypeIPAddr
	}
	return nftables.TypeIP6Addr
}
