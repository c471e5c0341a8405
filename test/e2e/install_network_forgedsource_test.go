//go:build full

package e2e

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// sendFrom sends a datagram from any source address, as a container with NET_RAW can.
func (ns netns) sendFrom(t *testing.T, source netip.Addr, to netip.AddrPort, text string) {
	t.Helper()
	dialer := net.Dialer{
		LocalAddr: net.UDPAddrFromAddrPort(netip.AddrPortFrom(source, 0)),
		Control: func(_, _ string, raw syscall.RawConn) (err error) {
			errControl := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_TRANSPARENT, 1) })
			return errors.Join(errControl, err)
		},
	}
	ns.do(t, func() error {
		conn, err := dialer.Dial("udp", to.String())
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = conn.Write([]byte(text))
		return err
	})
}

// sendTagged sends an IPv4 datagram to a neighbour on eth0, in a frame with the VLAN ID 0.
func (ns netns) sendTagged(t *testing.T, source netip.Addr, to netip.AddrPort, mac net.HardwareAddr, text string) {
	t.Helper()
	word := func(n int) []byte { return binary.BigEndian.AppendUint16(nil, uint16(n)) }
	udp := slices.Concat(word(1024), word(int(to.Port())), word(8+len(text)), word(0), []byte(text))
	ip := slices.Concat([]byte{0x45, 0}, word(20+len(udp)), []byte{0, 0, 0, 0, 64, unix.IPPROTO_UDP, 0, 0}, source.AsSlice(), to.Addr().AsSlice())
	sum := 0
	for pair := range slices.Chunk(ip, 2) {
		sum += int(binary.BigEndian.Uint16(pair))
	}
	copy(ip[10:], word(^(sum % 0xffff)))

	ns.do(t, func() error {
		eth0, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		frame := slices.Concat(mac, eth0.HardwareAddr, word(unix.ETH_P_8021Q), word(0), word(unix.ETH_P_IP), ip, udp)
		return errors.Join(unix.Sendto(fd, frame, 0, &unix.SockaddrLinklayer{Ifindex: eth0.Index}), unix.Close(fd))
	})
}

// ownTable replaces a table of nftables with an empty one that no other process can change until release removes it.
func (ns netns) ownTable(t *testing.T, table string) (release func()) {
	t.Helper()
	cmd := exec.Command("nsenter", "--net="+string(ns), "nft", "--interactive")
	input, err := cmd.StdinPipe()
	testkit.Must(t, err)
	testkit.Must(t, cmd.Start())
	release = sync.OnceFunc(func() { testkit.Must(t, errors.Join(input.Close(), cmd.Wait())) })
	t.Cleanup(release)

	_, err = fmt.Fprintf(input, "delete table %s; add table %[1]s { flags owner; }\n", table)
	testkit.Must(t, err)
	testkit.Eventually(t, "the table has an owner", func() error { return containsAll(ns.run(t, "nft list table "+table), "flags owner") })
	return release
}

// TestForgedSourceAddresses sends datagrams between the pods of one node, which already run when the policy and a
// new agent arrive.
func TestForgedSourceAddresses(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "nft")
	const port = 9999
	routed := []netip.Addr{netip.MustParseAddr("192.0.2.7"), netip.MustParseAddr("2001:db8:7::7")}
	w := newIsolatedHost(t)
	n := w.startNode(t, w.addIPv6(t, 11)...)
	n.kubectlIn(backendPod("db", "db", "")+backendPod("client", "client", "")+backendPod("other", "other", ""), "apply", "-f", "-")
	pod := func(name string) (ns netns, addresses []netip.Addr) {
		for _, ip := range n.running(name).Status.PodIPs {
			addresses = append(addresses, netip.MustParseAddr(ip.IP))
		}
		return n.podNetns(n.running(name)), addresses
	}
	db, dbIPs := pod("db")
	client, clientIPs := pod("client")
	other, otherIPs := pod("other")

	var listener *net.UDPConn
	var eth0 *net.Interface
	db.do(t, func() (err error) {
		if eth0, err = net.InterfaceByName("eth0"); err != nil {
			return err
		}
		listener, err = net.ListenUDP("udp", &net.UDPAddr{Port: port})
		return err
	})
	defer func() { _ = listener.Close() }()

	// expect sends the forged datagrams before the allowed ones, and reads until it has as many as it wants.
	expect := func(when string, family int, want ...string) {
		t.Helper()
		to := netip.AddrPortFrom(dbIPs[family], port)
		other.sendFrom(t, clientIPs[family], to, "forged")
		if family == 0 {
			other.sendTagged(t, otherIPs[0], to, eth0.HardwareAddr, "tagged")
		}
		other.sendFrom(t, routed[family], to, "routed")
		client.sendFrom(t, clientIPs[family], to, "own")

		testkit.Must(t, listener.SetDeadline(time.Now().Add(requestTimeout)))
		var got []string
		for buf := make([]byte, 16); len(got) < len(want); {
			size, err := listener.Read(buf)
			if err != nil {
				t.Fatalf("%s: got %q, want %q: %v", when, got, want, err)
			}
			got = append(got, string(buf[:size]))
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Fatalf("%s, to %s: got %q, want %q", when, to, got, want)
		}
	}
	web := func(family int) string { return netip.AddrPortFrom(dbIPs[family], 8080).String() }
	n.eventually("the pods know their neighbours", allOf(other.serves(web(0)), other.serves(web(1)), client.serves(web(0)), client.serves(web(1))))
	expect("without a policy", 0, "forged", "own", "routed", "tagged")
	expect("without a policy", 1, "forged", "own", "routed")

	n.kubectlIn(networkPolicy("db", "db", `ingress: [{from: [{podSelector: {matchLabels: {app: client}}},
  {ipBlock: {cidr: 192.0.2.0/24}}, {ipBlock: {cidr: '2001:db8:7::/64'}}]}]`), "apply", "-f", "-")
	guarded := func() error { return containsAll(w.host.run(t, "nft list ruleset"), "jump sources") }
	n.eventually("the policy applies", allOf(guarded, other.drops(web(0))))
	expect("with a policy", 0, "own", "routed")
	expect("with a policy", 1, "own", "routed")

	kill(t, n.report().PID)
	w.host.run(t, "nft delete table bridge holdfast-"+n.openInstance().ID)
	n.up()
	n.eventually("a new agent guards the running pods", guarded)
	expect("after a restart", 0, "own", "routed")
	expect("after a restart", 1, "own", "routed")

	// The node cannot write a table that another process owns, as if the kernel did not have its family.
	table := " holdfast-" + n.openInstance().ID
	restartWithout := func(family string) (release func()) {
		kill(t, n.report().PID)
		release = w.host.ownTable(t, family+table)
		n.up()
		return release
	}
	releaseBridge := restartWithout("bridge")
	n.eventually("the family netdev guards the pods", guarded)
	expect("without the family bridge", 0, "own", "routed")
	expect("without the family bridge", 1, "own", "routed")
	n.kubectlIn(backendPod("second", "db", ""), "apply", "-f", "-")
	second := n.running("second").Status.PodIP + ":8080"
	n.eventually("a new pod is isolated", allOf(client.serves(second), other.drops(second)))

	releaseNetdev := restartWithout("netdev")
	n.awaitProblem(health.NetworkPolicyUnguarded, "")
	n.kubectlIn(backendPod("third", "db", ""), "apply", "-f", "-")
	third := n.running("third").Status.PodIP + ":8080"
	n.eventually("the policy applies without a guard", allOf(client.serves(third), other.drops(third), n.hasNoProblem))

	releaseBridge()
	releaseNetdev()
	n.kubectl("delete", "pod", "second", "third")
	n.eventually("the guard returns", func() error {
		if p, err := n.problemOf(health.NetworkPolicyUnguarded, ""); err == nil {
			return fmt.Errorf("still %s", p)
		}
		return guarded()
	})

	other.run(t, "ip address flush dev eth0 scope global; ip address add "+clientIPs[0].String()+"/24 dev eth0")
	n.eventually("a pod that takes another's address does not replace it", allOf(other.drops(web(0)), client.serves(web(0))))
}
