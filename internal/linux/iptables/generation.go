package iptables

import (
	"encoding/binary"
	"os"
	"slices"
	"strings"
	"unsafe"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// A Generation is a fingerprint of the filter and nat tables. Reading one takes a
// few system calls, where a listing takes a process.
type Generation struct {
	// nftables counts the transactions of the nf_tables backend.
	nftables uint32
	// legacy has the size in bytes of the legacy backend's tables, which have no
	// counter. It misses a change that leaves the size unchanged, but never a flush.
	// The first index selects IPv4 or IPv6, and the second the filter or the nat table.
	legacy [2][2]uint32
}

// CurrentGeneration returns the fingerprint of the tables. It is the zero value if
// the kernel reports none for either backend.
func CurrentGeneration() Generation {
	g := Generation{nftables: nftablesGeneration()}
	// Querying a legacy table that is not in use would create it.
	for i, family := range []struct {
		names         string
		domain, level int
	}{{"ip_tables_names", unix.AF_INET, unix.SOL_IP}, {"ip6_tables_names", unix.AF_INET6, unix.SOL_IPV6}} {
		names, _ := os.ReadFile("/proc/thread-self/net/" + family.names)
		for j, table := range []string{"filter", "nat"} {
			if slices.Contains(strings.Fields(string(names)), table) {
				g.legacy[i][j] = legacySize(family.domain, family.level, table)
			}
		}
	}
	return g
}

// Legacy reports whether a table of the legacy backend is in use.
func (g Generation) Legacy() bool { return g.legacy != [2][2]uint32{} }

func nftablesGeneration() uint32 {
	request := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_GETGEN, 0)
	request.AddData(&nl.Nfgenmsg{Version: unix.NFNETLINK_V0})
	messages, err := request.Execute(unix.NETLINK_NETFILTER, 0)
	if err != nil || len(messages) != 1 || len(messages[0]) < nl.SizeofNfgenmsg {
		return 0
	}
	attrs, _ := nl.ParseRouteAttr(messages[0][nl.SizeofNfgenmsg:])
	for _, a := range attrs {
		if a.Attr.Type == unix.NFTA_GEN_ID && len(a.Value) == 4 {
			return binary.BigEndian.Uint32(a.Value)
		}
	}
	return 0
}

// legacySize queries IPT_SO_GET_INFO; see linux/netfilter_ipv4/ip_tables.h. IPv6 has
// the same option and layout.
func legacySize(domain, level int, table string) uint32 {
	const getInfo = 64
	var info struct {
		name                 [32]byte
		validHooks           uint32
		hookEntry, underflow [5]uint32
		entries, size        uint32
	}
	copy(info.name[:], table)
	fd, err := unix.Socket(domain, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0
	}
	defer func() { _ = unix.Close(fd) }()

	length := uint32(unsafe.Sizeof(info))
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(level), getInfo, uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&length)), 0)
	if errno != 0 {
		return 0
	}
	return info.size
}
