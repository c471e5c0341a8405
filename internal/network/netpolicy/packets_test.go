package netpolicy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestKernelFiltersAsTheModel sends datagrams through the sets of addresses, ports and named ports. The loopback
// interface stands in for the bridge, so that they pass the egress chain.
func TestKernelFiltersAsTheModel(t *testing.T) {
	k := newKernel(t)
	k.bridge = "lo"
	lo, err := netlink.LinkByName("lo")
	testkit.Must(t, err)
	testkit.Must(t, netlink.LinkSetUp(lo))

	policy := parsePolicy(t, `{podSelector: {}, policyTypes: [Egress], egress: [
		{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [10.77.0.4/31, 10.77.0.7/32]}}, {ipBlock: {cidr: '::/0', except: ['fd00:77::4/127']}}],
		 ports: [{protocol: UDP, port: 81, endPort: 82}, {protocol: UDP, port: 85, endPort: 65535}, {protocol: TCP, port: 83}]},
		{to: [{ipBlock: {cidr: 10.77.0.3/32}}, {ipBlock: {cidr: 10.77.0.5/32}}, {ipBlock: {cidr: 'fd00:77::4/127'}}],
		 ports: [{protocol: UDP, port: named}]}]}`)
	ports := []uint16{80, 81, 82, 83, 84, 85, 65535}

	var rulesets []ruleset
	var probes []connection
	want := map[string]bool{}
	for _, subnet := range []netip.Prefix{subnet4, subnet6} {
		w := &world{subnet: subnet, policies: []*networkingv1.NetworkPolicy{policy}}
		for addr := subnet.Addr().Next().Next(); len(w.pods) < 7; addr = addr.Next() {
			named := v1.ContainerPort{Name: "named", Protocol: v1.ProtocolUDP, ContainerPort: int32(83 + len(w.pods)%2)}
			w.pods = append(w.pods, pod{addr: addr, namespace: "app", ports: []v1.ContainerPort{named}})
			testkit.Must(t, netlink.AddrAdd(lo, &netlink.Addr{IPNet: netlink.NewIPNet(addr.AsSlice()), Flags: unix.IFA_F_NODAD}))
		}
		rulesets = append(rulesets, w.plan())

		for _, peer := range w.pods[1:] {
			for _, port := range ports {
				c := connection{w.pods[0].addr, peer.addr, v1.ProtocolUDP, port}
				probes = append(probes, c)
				if modelAllows(w, networkingv1.PolicyTypeEgress, c) {
					want[fmt.Sprint(c.other, c.port)] = true
				}
			}
		}
	}
	k.mustApply(rulesets)

	received := receive(t, ports)
	for _, c := range probes {
		from := net.UDPAddrFromAddrPort(netip.AddrPortFrom(c.own, 0))
		conn, err := net.DialUDP("udp", from, net.UDPAddrFromAddrPort(netip.AddrPortFrom(c.other, c.port)))
		testkit.Must(t, err)
		_, err = fmt.Fprint(conn, c.other, c.port)
		testkit.Must(t, err)
		testkit.Must(t, conn.Close())
	}

	testkit.Until(t, "each datagram is received or dropped", func() bool { return len(received())+k.dropped() == len(probes) })
	if diff := cmp.Diff(received(), slices.Sorted(maps.Keys(want))); diff != "" {
		t.Errorf("received (-got +want):\n%s", diff)
	}
}

// TestChangeIsAtomic replaces rules that take many transactions, while a pod sends to a port that both versions
// allow and to one that neither allows.
func TestChangeIsAtomic(t *testing.T) {
	const allowed, denied = 81, 83
	k := newKernel(t)
	k.bridge = "lo"
	lo, err := netlink.LinkByName("lo")
	testkit.Must(t, err)
	testkit.Must(t, netlink.LinkSetUp(lo))
	testkit.Must(t, netlink.AddrAdd(lo, &netlink.Addr{IPNet: netlink.NewIPNet(client4.AsSlice())}))

	version := func(rules int) []ruleset {
		policy := parsePolicy(t, "{podSelector: {}, policyTypes: [Egress], egress: [{ports: [{protocol: UDP, port: 81}, {protocol: UDP, port: 85}]}]}")
		for _, r := range largePolicy(rules, 2).Spec.Ingress {
			policy.Spec.Egress = slices.Insert(policy.Spec.Egress, 0, networkingv1.NetworkPolicyEgressRule{To: r.From, Ports: r.Ports})
		}
		return []ruleset{worldOf(policy).plan()}
	}
	k.mustApply(version(50))

	var sockets []*net.UDPConn
	for _, addr := range []*net.UDPAddr{{IP: client4.AsSlice()}, {Port: allowed}, {Port: denied}} {
		conn, err := net.ListenUDP("udp", addr)
		testkit.Must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		testkit.Must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
		sockets = append(sockets, conn)
	}
	sender, open, closed := sockets[0], sockets[1], sockets[2]
	server := netip.MustParseAddr("127.0.0.1")

	// No datagram gets a reply, so none belongs to an established connection.
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() {
		for buf := make([]byte, 1); ctx.Err() == nil; {
			_, errDenied := sender.WriteToUDPAddrPort(buf, netip.AddrPortFrom(server, denied))
			_, errAllowed := sender.WriteToUDPAddrPort(buf, netip.AddrPortFrom(server, allowed))
			_, errRead := open.Read(buf)
			if err := errors.Join(errDenied, errAllowed, errRead); err != nil {
				t.Errorf("an allowed datagram is lost: %v", err)
				return
			}
		}
	})
	for i := range 10 {
		k.mustApply(version(51 + i))
	}
	stop()
	wg.Wait()

	// The host is not isolated, and its datagram must be the first.
	_, err = open.WriteToUDPAddrPort([]byte("host"), netip.AddrPortFrom(server, denied))
	testkit.Must(t, err)
	buf := make([]byte, 4)
	_, err = closed.Read(buf)
	testkit.Must(t, err)
	if string(buf) != "host" {
		t.Error("a denied datagram has arrived")
	}
}

// receive listens on UDP ports, and returns a function that lists the datagrams so far.
func receive(t *testing.T, ports []uint16) func() []string {
	t.Helper()
	var mu sync.Mutex
	var all []string
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)

	for _, port := range ports {
		conn, err := net.ListenUDP("udp", &net.UDPAddr{Port: int(port)})
		testkit.Must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		wg.Go(func() {
			for buf := make([]byte, 100); ; {
				n, err := conn.Read(buf)
				if err != nil {
					return
				}
				mu.Lock()
				all = append(all, string(buf[:n]))
				mu.Unlock()
			}
		})
	}
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Sorted(slices.Values(all))
	}
}

// dropped returns the number of packets of isolated pods that the egress chain has dropped.
func (k *kernel) dropped() int {
	k.t.Helper()
	counters := regexp.MustCompile(`packets (\d+) .*"isolated pods"`)
	total := 0
	for _, match := range counters.FindAllStringSubmatch(k.rules("egress"), -1) {
		n, err := strconv.Atoi(match[1])
		testkit.Must(k.t, err)
		total += n
	}
	return total
}
