package serviceproxy

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
)

// tcp returns a frontend. An empty address stands for all of the host's.
func tcp(address string, port uint16) frontend {
	addr, _ := netip.ParseAddr(address)
	return frontend{"tcp", addr, port}
}

func TestBind(t *testing.T) {
	const uplink = "192.0.2.2"
	for _, tc := range []struct {
		name               string
		exposure, occupant frontend
		endpoint           string
		want               string // the conflict, or the excepted addresses
	}{
		{"another port", tcp("", 80), tcp("", 81), "", "[]"},
		{"another protocol", tcp("", 80), frontend{protocol: "udp", port: 80}, "", "[]"},
		{"all addresses", tcp("", 22), tcp("", 22), "", "TCP port 22 of the host is already used by daemon"},
		{"the published address", tcp("", 22), tcp(uplink, 22), "", "TCP port 22 of the host is already used by daemon"},
		{"a loopback address", tcp("", 53), tcp("127.0.0.53", 53), "", "[127.0.0.53]"},
		{"the Service's own pod on the host network", tcp("", 80), tcp("", 80), "10.77.0.1:80", "[]"},
		{"an external IP of the host", tcp(uplink, 22), tcp("", 22), "", "TCP port 22 of 192.0.2.2 is already used by daemon"},
		{"an external IP elsewhere", tcp("203.0.113.1", 22), tcp("", 22), "", "[]"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			addresses := []netip.Addr{netip.MustParseAddr(uplink)}
			host := &hostState{addresses: addresses, published: addresses, occupants: []occupant{{frontend: tc.occupant, owner: "daemon", socket: true}}}
			endpoint, _ := netip.ParseAddrPort(tc.endpoint)
			port := &servicePort{exposures: []exposure{{frontend: tc.exposure}}, serving: []netip.AddrPort{endpoint}}
			result, _ := bind([]*servicePort{port}, host, testNetwork, nil, noLimit)
			var got []string
			for _, b := range result.bindings {
				got = append(got, fmt.Sprint(b.except))
			}
			for _, c := range result.conflicts {
				got = append(got, c.message)
			}
			if diff := cmp.Diff(got, []string{tc.want}); diff != "" {
				t.Errorf("(-got +want):\n%s", diff)
			}
		})
	}
}

func TestBindAfterAnotherService(t *testing.T) {
	const first, second = "192.0.2.2", "192.0.2.3"
	addresses := []netip.Addr{netip.MustParseAddr(first), netip.MustParseAddr(second)}
	for name, tc := range map[string]struct {
		earlier, later frontend
		want           string // the conflict, or the excepted addresses
	}{
		"another port":     {tcp("", 80), tcp("", 81), "[]"},
		"another address":  {tcp(first, 80), tcp(second, 80), "[]"},
		"the same address": {tcp(first, 80), tcp(first, 80), "TCP port 80 of 192.0.2.2 is already used by Service /a"},
		"one after all":    {tcp("", 80), tcp(first, 80), "TCP port 80 of 192.0.2.2 is already used by Service /a on all addresses"},
		"all after one":    {tcp(first, 80), tcp("", 80), "[192.0.2.2]"},
		"all after all":    {tcp("", 80), tcp("", 80), "TCP port 80 of the host is already used by Service /a"},
	} {
		a, b := &servicePort{exposures: []exposure{{frontend: tc.earlier}}}, &servicePort{exposures: []exposure{{frontend: tc.later}}}
		a.service.Name, b.service.Name = "a", "b"
		result, _ := bind([]*servicePort{a, b}, &hostState{addresses: addresses, published: addresses}, testNetwork, nil, noLimit)
		got := fmt.Sprint(result.bindings[len(result.bindings)-1].except)
		if len(result.conflicts) > 0 {
			got = result.conflicts[0].message
		}
		if got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

// A Service keeps the further address that a holder has left to it, whatever that holder requests later.
func TestFurtherAddressStaysWithItsService(t *testing.T) {
	const own, further = "192.0.2.2", "192.0.2.3"
	addresses := []netip.Addr{netip.MustParseAddr(own), netip.MustParseAddr(further)}
	host := &hostState{addresses: addresses, published: addresses}
	port := func(name, address string) *servicePort {
		p := &servicePort{exposures: []exposure{{frontend: tcp(address, 80)}}}
		p.service.Name = name
		return p
	}

	var holds []portregistry.Hold
	for _, step := range []struct {
		name  string
		ports []*servicePort
		want  string
	}{
		{"the holder", []*servicePort{port("a", "")}, "a"},
		{"the holder is stopped", []*servicePort{port("b", further), port("c", own)}, "b"},
		{"the holder returns", []*servicePort{port("a", ""), port("b", further)}, "a b"},
		{"the holder requests the further address", []*servicePort{port("a", further), port("b", further)}, "b"},
		{"the next sync", []*servicePort{port("a", further), port("b", further)}, "b"},
	} {
		var result assignment
		result, holds = bind(step.ports, host, testNetwork, holds, noLimit)
		for i := range holds {
			holds[i].Application = holds[i].Owner.Name
		}
		var served []string
		for _, b := range result.bindings {
			served = append(served, b.target.service.Name)
		}
		if got := strings.Join(served, " "); got != step.want {
			t.Fatalf("%s: got %q served, want %q", step.name, got, step.want)
		}
	}
}

// BenchmarkBind has a load balancer with many ports, and one with many ports on many external IPs.
func BenchmarkBind(b *testing.B) {
	for _, size := range []struct{ ports, addresses int }{{10_000, 0}, {200, 200}} {
		b.Run(fmt.Sprintf("%dx%d", size.ports, size.addresses), func(b *testing.B) {
			var ports []*servicePort
			for number := range uint16(size.ports) {
				port := &servicePort{exposures: []exposure{{frontend: tcp("", number+1)}}}
				for i := range size.addresses {
					port.exposures = append(port.exposures, exposure{frontend: tcp(fmt.Sprint("203.0.113.", i), number+1)})
				}
				ports = append(ports, port)
			}
			_, holds := bind(ports, &hostState{}, testNetwork, nil, noLimit)
			for b.Loop() {
				bind(ports, &hostState{}, testNetwork, holds, noLimit)
			}
		})
	}
}

func TestNATOccupants(t *testing.T) {
	nat := iptables.Parse(`-A DOCKER ! -i docker0 -p tcp -m tcp --dport 1 -j DNAT --to-destination 172.17.0.2:80
-A CNI-DN-a -d 192.0.2.2/32 -p tcp -m tcp --dport 2 -j DNAT --to-destination 10.77.0.2:80
-A KUBE-NODEPORTS -p tcp -m tcp --dport 3 -j KUBE-EXT-X
-A HOLDFAST-aaaaaa-S-PORTS -p tcp -m tcp --dport 4 -j HOLDFAST-aaaaaa-S-X
-A HOLDFAST-ffffff-S-PORTS -p tcp -m tcp --dport 5 -j HOLDFAST-ffffff-S-X
-A HOLDFAST-ffffff-S-PORTS -p tcp -m tcp --dport 6 -j HOLDFAST-ffffff-S-X
-A HOLDFAST-ffffff-S-PORTS -d 127.0.0.53/32 -p tcp -m tcp --dport 7 -j RETURN
-A HOLDFAST-abc123-S-PORTS -p tcp -m tcp --dport 8 -j HOLDFAST-abc123-S-X
-A KUBE-SERVICES -d 10.43.0.1/32 -p tcp -m tcp --dport 9 -j KUBE-SVC-X
`)
	var got []string
	for _, o := range testNetwork.natOccupants(nat, map[frontend]bool{tcp("", 4): true, tcp("", 5): true}) {
		got = append(got, o.String()+": "+o.owner)
	}
	want := []string{
		"TCP port 1 of the host: a rule in chain DOCKER of the nat table",
		"TCP port 2 of 192.0.2.2: the hostPort of a pod",
		"TCP port 3 of the host: a NodePort of another cluster on this host",
		"TCP port 4 of the host: another Holdfast node on this host (aaaaaa)",
		"TCP port 6 of the host: another Holdfast node on this host (ffffff)",
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
}

func noLimit(*servicePort, exposure) limit { return limit{} }
