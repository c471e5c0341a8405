package netpolicy

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// unsupportedFamily is a number for which the kernel has no family, so a table with it fails like a missing one.
const unsupportedFamily = 200

// newPort adds a port to the bridge, and returns a socket that sends frames as the port's pod does.
func newPort(t *testing.T, bridge netlink.Link, name string) (fd int) {
	t.Helper()
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MasterIndex, attrs.Flags = name, bridge.Attrs().Index, net.FlagUp
	testkit.Must(t, netlink.LinkAdd(&netlink.Veth{LinkAttrs: attrs, PeerName: name + "-pod", PeerTxQLen: -1}))
	pod, err := netlink.LinkByName(name + "-pod")
	testkit.Must(t, err)
	testkit.Must(t, netlink.LinkSetUp(pod))
	return packetSocket(t, pod, 0)
}

func packetSocket(t *testing.T, link netlink.Link, etherType uint16) (fd int) {
	t.Helper()
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK, 0)
	testkit.Must(t, err)
	t.Cleanup(func() { _ = unix.Close(fd) })
	protocol := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, etherType))
	testkit.Must(t, unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: link.Attrs().Index}))
	return fd
}

// frame returns a broadcast with a source address. Its last bytes are a label.
func frame(etherType uint16, from string, tagged bool, label string) []byte {
	f := []byte{255, 255, 255, 255, 255, 255, 2, 0, 0, 0, 0, 1}
	if tagged {
		f = append(binary.BigEndian.AppendUint16(f, unix.ETH_P_8021Q), 0, 0)
	}
	f = binary.BigEndian.AppendUint16(f, etherType)

	const size = 80
	packet, addr := make([]byte, size), netip.MustParseAddr(from).AsSlice()
	switch etherType {
	case unix.ETH_P_ARP:
		copy(packet, []byte{0, 1, 8, 0, 6, 4, 0, 1})
		copy(packet[14:], addr)
	case unix.ETH_P_IPV6:
		copy(packet, []byte{0x60, 0, 0, 0, 0, size - 40, 253, 1})
		copy(packet[8:], addr)
	default:
		copy(packet, []byte{0x45, 0, 0, size, 0, 0, 0, 0, 1, 253})
		copy(packet[12:], addr)
		var sum uint32
		for word := range slices.Chunk(packet[:20], 2) {
			sum += uint32(binary.BigEndian.Uint16(word))
		}
		binary.BigEndian.PutUint16(packet[10:], ^uint16(sum+sum>>16))
	}
	copy(packet[size-len(label)-1:], "#"+label)
	return append(f, packet...)
}

func TestGuardDropsForgedFrames(t *testing.T) {
	for _, family := range []string{"bridge", "netdev"} {
		t.Run(family, func(t *testing.T) {
			k := newKernel(t)
			bridge := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: k.bridge, Flags: net.FlagUp, TxQLen: -1}}
			testkit.Must(t, netlink.LinkAdd(bridge))
			pod, arrivals := newPort(t, bridge, "veth1"), packetSocket(t, bridge, unix.ETH_P_ALL)
			newPort(t, bridge, "veth2")

			tables := newGuardTables("abc123")
			tables.netdev.buffer = defaultBuffer
			if family == "netdev" {
				tables.bridge.Family = unsupportedFamily
			}
			g := guard{[]netip.Prefix{subnet4, subnet6}, []sender{
				{"veth1", []netip.Addr{netip.MustParseAddr("10.77.0.2"), netip.MustParseAddr("fd00:77::2")}},
				{"veth2", []netip.Addr{netip.MustParseAddr("10.77.0.3")}},
			}}
			apply := func() {
				t.Helper()
				if repaired, err := tables.apply(g); repaired || err != nil {
					t.Fatalf("got %t, %v", repaired, err)
				}
			}
			apply()
			apply()

			t.Log("a pod stops before the runtime reports it, and many start")
			testkit.Must(t, netlink.LinkDel(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "veth2"}}))
			for i := range 20 {
				name := fmt.Sprint("veth1", i)
				newPort(t, bridge, name)
				g.senders = append(g.senders, sender{name, []netip.Addr{netip.AddrFrom4([4]byte{10, 77, 0, byte(10 + i)})}})
			}
			apply()
			if tables := k.nft("list tables"); tables != "table "+family+" holdfast-abc123\n" {
				t.Errorf("got %q", tables)
			}
			if rules := k.nft("list ruleset"); strings.Count(rules, "chain sources") != 1 || strings.Contains(rules, "chain veth2") {
				t.Errorf("an old chain is left:\n%s", rules)
			}

			arrived := map[string]bool{}
			testkit.Until(t, "the last frame arrives", func() bool {
				for _, f := range [][]byte{
					frame(unix.ETH_P_IP, "10.77.0.3", false, "forged"),
					frame(unix.ETH_P_IP, "10.77.0.1", false, "gateway"),
					frame(unix.ETH_P_ARP, "10.77.0.10", false, "forged ARP"),
					frame(unix.ETH_P_IPV6, "fd00:77::3", false, "forged IPv6"),
					frame(unix.ETH_P_IP, "10.77.0.2", true, "tagged"),
					frame(unix.ETH_P_IP, "10.77.0.2", false, "own"),
					frame(unix.ETH_P_ARP, "10.77.0.2", false, "own ARP"),
					frame(unix.ETH_P_IPV6, "fd00:77::2", false, "own IPv6"),
					frame(unix.ETH_P_IP, "192.0.2.1", false, "routed"),
				} {
					_, err := unix.Write(pod, f)
					testkit.Must(t, err)
				}
				for buffer := make([]byte, 1500); ; {
					n, err := unix.Read(arrivals, buffer)
					if err != nil {
						return arrived["routed"] && len(arrived) >= 4
					}
					if f := string(buffer[:n]); strings.HasPrefix(f[6:], "\x02\x00\x00\x00\x00\x01") {
						arrived[f[strings.LastIndex(f, "#")+1:]] = true
					}
				}
			})
			if diff := cmp.Diff(arrived, map[string]bool{"own": true, "own ARP": true, "own IPv6": true, "routed": true}); diff != "" {
				t.Errorf("arrived (-got +want):\n%s", diff)
			}

			testkit.Must(t, Remove("abc123"))
			if left := k.nft("list ruleset"); left != "" {
				t.Errorf("after Remove:\n%s", left)
			}
		})
	}
}

func TestGuardNeedsOneFamily(t *testing.T) {
	newKernel(t)
	testkit.Must(t, TryGuard())

	tables := newGuardTables("abc123")
	tables.bridge.Family, tables.netdev.Family = unsupportedFamily, unsupportedFamily
	if _, err := tables.apply(guard{}); err == nil {
		t.Error("got no error")
	}
}
