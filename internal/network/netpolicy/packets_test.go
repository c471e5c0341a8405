package netpolicy

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"testing"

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
	for _, match := range counters.FindAllStringSubmatch(k.nft("list chain inet holdfast-abc123 egress"), -1) {
		n, err := strconv.Atoi(match[1])
		testkit.Must(k.t, err)
		total += n
	}
	return total
}
