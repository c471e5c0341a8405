package netpolicy

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var (
	subnet4 = netip.MustParsePrefix("10.77.0.0/24")
	subnet6 = netip.MustParsePrefix("fd00:77::/64")
)

// A connection is the first packet between a pod and another address.
type connection struct {
	own, other netip.Addr
	protocol   v1.Protocol
	port       uint16
}

// allows evaluates the rules of a direction as the kernel does.
func (r ruleset) allows(kind networkingv1.PolicyType, c connection) bool {
	d, receiver := r.ingress, c.own
	if kind == networkingv1.PolicyTypeEgress {
		d, receiver = r.egress, c.other
	}
	has := func(ranges []addrRange, addr netip.Addr) bool {
		return slices.ContainsFunc(ranges, func(r addrRange) bool { return r.contains(addr) })
	}
	isNamed := func(name portName) bool {
		return name.protocol == c.protocol && slices.Contains(r.sockets[name], netip.AddrPortFrom(receiver, c.port))
	}
	return !slices.Contains(d.isolated, c.own) || slices.ContainsFunc(d.rules, func(rule rule) bool {
		hasPort := rule.ports.match(v1.ContainerPort{Protocol: c.protocol, ContainerPort: int32(c.port)}) || slices.ContainsFunc(rule.ports.named, isNamed)
		return has(rule.pods, c.own) && (rule.peers == nil || has(rule.peers, c.other)) && hasPort
	})
}

// modelAllows follows the API's documentation for one connection. It knows only matchLabels.
func modelAllows(w *world, kind networkingv1.PolicyType, c connection) bool {
	find := func(addr netip.Addr) (pod, bool) {
		if i := slices.IndexFunc(w.pods, func(p pod) bool { return p.addr == addr }); i >= 0 {
			return w.pods[i], true
		}
		return pod{}, false
	}
	has := func(s *metav1.LabelSelector, l labels.Set) bool {
		return s == nil || labels.SelectorFromSet(s.MatchLabels).Matches(l)
	}
	inCIDR := func(cidr string) bool { return netip.MustParsePrefix(cidr).Contains(c.other) }
	own, _ := find(c.own)
	other, isPod := find(c.other)
	isPeer := func(p networkingv1.NetworkPolicyPeer) bool {
		switch {
		case p.IPBlock != nil:
			return inCIDR(p.IPBlock.CIDR) && !slices.ContainsFunc(p.IPBlock.Except, inCIDR)
		case p.NamespaceSelector == nil && other.namespace != own.namespace:
			return false
		}
		return isPod && has(p.NamespaceSelector, w.namespaces[other.namespace]) && has(p.PodSelector, other.labels)
	}
	isPort := func(p networkingv1.NetworkPolicyPort) bool {
		server := other
		if kind == networkingv1.PolicyTypeIngress {
			server = own
		}
		switch port := int32(c.port); {
		case *p.Protocol != c.protocol || p.Port == nil:
			return *p.Protocol == c.protocol
		case p.Port.Type == intstr.String:
			return slices.Contains(server.ports, v1.ContainerPort{Name: p.Port.StrVal, Protocol: c.protocol, ContainerPort: port})
		default:
			return port == p.Port.IntVal || (p.EndPort != nil && p.Port.IntVal < port && port <= *p.EndPort)
		}
	}
	admits := func(peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort) bool {
		return (len(peers) == 0 || slices.ContainsFunc(peers, isPeer)) && (len(ports) == 0 || slices.ContainsFunc(ports, isPort))
	}
	isolated, allowed := false, false
	for _, p := range w.policies {
		if p.Namespace != own.namespace || !has(&p.Spec.PodSelector, own.labels) || !slices.Contains(p.Spec.PolicyTypes, kind) {
			continue
		}
		isolated = true
		for _, r := range p.Spec.Ingress {
			allowed = allowed || (kind == networkingv1.PolicyTypeIngress && admits(r.From, r.Ports))
		}
		for _, r := range p.Spec.Egress {
			allowed = allowed || (kind == networkingv1.PolicyTypeEgress && admits(r.To, r.Ports))
		}
	}
	return !isolated || allowed
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func some[T any](r *rand.Rand, most int, create func() T) []T {
	all := make([]T, r.IntN(most+1))
	for i := range all {
		all[i] = create()
	}
	return all
}

func randomWorld(r *rand.Rand, subnet netip.Prefix) *world {
	label := func() labels.Set { return pick(r, nil, labels.Set{"k": "a"}, labels.Set{"k": "b"}) }
	selector := func() *metav1.LabelSelector { return &metav1.LabelSelector{MatchLabels: label()} }
	protocol := func() v1.Protocol { return pick(r, v1.ProtocolTCP, v1.ProtocolUDP, v1.ProtocolSCTP) }
	peer := func() networkingv1.NetworkPolicyPeer {
		return pick(r,
			networkingv1.NetworkPolicyPeer{PodSelector: selector()},
			networkingv1.NetworkPolicyPeer{NamespaceSelector: selector(), PodSelector: pick(r, nil, selector())},
			networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{
				CIDR:   pick(r, "0.0.0.0/0", "10.77.0.0/29", "10.77.0.3/32", "::/0", "fd00:77::/125"),
				Except: some(r, 2, func() string { return pick(r, "10.77.0.4/31", "10.77.0.0/30", "fd00:77::4/127", "fd00:77::3/128") }),
			}})
	}
	port := func() networkingv1.NetworkPolicyPort {
		p := pick(r,
			networkingv1.NetworkPolicyPort{},
			networkingv1.NetworkPolicyPort{Port: new(intstr.FromString(pick(r, "http", "admin")))},
			networkingv1.NetworkPolicyPort{Port: new(intstr.FromInt32(pick[int32](r, 80, 81))), EndPort: pick(r, nil, new(int32(82)))},
			networkingv1.NetworkPolicyPort{Port: new(intstr.FromInt32(83)), EndPort: pick(r, nil, new(int32(65535)))})
		p.Protocol = new(protocol())
		return p
	}
	w := &world{subnet: subnet, namespaces: map[string]labels.Set{"x": label(), "y": label()}}
	for addr := subnet.Addr().Next().Next(); len(w.pods) < 6; addr = addr.Next() {
		w.pods = append(w.pods, pod{addr, pick(r, "x", "y"), label(), some(r, 3, func() v1.ContainerPort {
			return v1.ContainerPort{Name: pick(r, "http", "admin"), Protocol: protocol(), ContainerPort: pick[int32](r, 80, 81)}
		})})
	}
	w.policies = some(r, 4, func() *networkingv1.NetworkPolicy {
		return &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: pick(r, "x", "y"), Name: strings.Repeat("n", 1+r.IntN(253))}, Spec: networkingv1.NetworkPolicySpec{
			PodSelector: *selector(),
			PolicyTypes: pick(r, []networkingv1.PolicyType{"Ingress"}, []networkingv1.PolicyType{"Egress"}, []networkingv1.PolicyType{"Ingress", "Egress"}),
			Ingress: some(r, 2, func() networkingv1.NetworkPolicyIngressRule {
				return networkingv1.NetworkPolicyIngressRule{From: some(r, 2, peer), Ports: some(r, 4, port)}
			}),
			Egress: some(r, 2, func() networkingv1.NetworkPolicyEgressRule {
				return networkingv1.NetworkPolicyEgressRule{To: some(r, 2, peer), Ports: some(r, 4, port)}
			}),
		}}
	})
	return w
}

func TestPlanAgainstModel(t *testing.T) {
	r := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	for range 500 {
		outside := pick(r, netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1"))
		w := randomWorld(r, map[bool]netip.Prefix{true: subnet4, false: subnet6}[outside.Is4()])
		rules := w.plan()
		for range 200 {
			c := connection{
				own: pick(r, w.pods...).addr, other: pick(r, append(addresses(w.pods), outside)...),
				protocol: pick(r, v1.ProtocolTCP, v1.ProtocolUDP, v1.ProtocolSCTP, "ICMP"), port: uint16(79 + r.IntN(5)),
			}
			for _, kind := range []networkingv1.PolicyType{"Ingress", "Egress"} {
				if got, want := rules.allows(kind, c), modelAllows(w, kind, c); got != want {
					t.Fatalf("%s %+v: got %t, want %t\npods: %v\nnamespaces: %v\npolicies: %v", kind, c, got, want, w.pods, w.namespaces, w.policies)
				}
			}
		}
	}
}

func parsePolicy(t *testing.T, spec string) *networkingv1.NetworkPolicy {
	t.Helper()
	policy := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "app", Name: "policy"}}
	if err := yaml.UnmarshalStrict([]byte(spec), &policy.Spec); err != nil {
		t.Fatal(err)
	}
	return policy
}

func TestUsualRulesAdmitTheNodesServers(t *testing.T) {
	const system = "namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}"
	const port53 = "ports: [{port: 53, protocol: UDP}, {port: 53}]"
	gateway, client := netip.MustParseAddr("10.77.0.1"), netip.MustParseAddr("10.77.0.2")
	servers := []server{
		apiServer(netip.AddrPortFrom(gateway, 7443), netip.MustParseAddr("10.96.0.1"), netip.MustParseAddr("192.0.2.2")),
		dnsServer(netip.AddrPortFrom(gateway, 40053)),
	}
	for rule, want := range map[string]string{
		"to: [{" + system + ", podSelector: {matchLabels: {k8s-app: kube-dns}}}]":         "[dns dns-tcp]",
		"to: [{namespaceSelector: {}, podSelector: {matchLabels: {k8s-app: kube-dns}}}]":  "[dns dns-tcp]",
		"to: [{" + system + "}], " + port53:                                               "[dns dns-tcp]",
		"to: [{" + system + "}], ports: [{port: dns, protocol: UDP}]":                     "[dns]",
		"to: [{" + system + "}]":                                                          "[api dns dns-tcp]",
		"to: [{" + system + ", podSelector: {matchLabels: {component: kube-apiserver}}}]": "[api]",
		"to: [{podSelector: {matchLabels: {k8s-app: kube-dns}}}]":                         "[]",
		"to: [{" + system + ", podSelector: {matchLabels: {app: traefik}}}]":              "[]",
		"to: [{ipBlock: {cidr: 10.96.0.1/32}}], ports: [{port: 443}]":                     "[api]",
		"to: [{ipBlock: {cidr: 192.0.2.2/32}}], ports: [{port: 6443}]":                    "[api]",
		"to: [{ipBlock: {cidr: 10.77.0.1/32}}], ports: [{port: 7443}]":                    "[api]",
		"to: [{ipBlock: {cidr: 0.0.0.0/0}}], " + port53:                                   "[dns dns-tcp]",
		"to: [{ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8, 192.0.2.0/24]}}]":          "[]",
		"ports: [{port: 443}]": "[api]",
		"ports: [{port: 80}]":  "[]",
		port53:                 "[dns dns-tcp]",
	} {
		policy := parsePolicy(t, "{podSelector: {}, policyTypes: [Egress], egress: [{"+rule+"}]}")
		w := world{subnet: subnet4, policies: []*networkingv1.NetworkPolicy{policy}, pods: []pod{{addr: client, namespace: "app"}}, servers: servers}
		var got []string
		for name, c := range map[string]connection{
			"api": {client, gateway, "TCP", 7443}, "dns": {client, gateway, "UDP", 40053}, "dns-tcp": {client, gateway, "TCP", 40053}, "ssh": {client, gateway, "TCP", 22},
		} {
			if w.plan().allows("Egress", c) {
				got = append(got, name)
			}
		}
		if slices.Sort(got); fmt.Sprint(got) != want {
			t.Errorf("%s admits %v, want %s", rule, got, want)
		}
	}
}

func FuzzBlockRanges(f *testing.F) {
	f.Add("0.0.0.0/0", "10.0.0.0/8", "10.255.255.255")
	f.Add("10.1.2.3/8", "10.0.0.0/9", "10.128.0.0")
	f.Add("::/0", "ffff::/16", "fffe::1")
	f.Add("::ffff:10.0.0.0/104", "010.0.0.0/9", "10.0.0.1")
	f.Fuzz(func(t *testing.T, cidr, except, address string) {
		ranges := blockRanges(&networkingv1.IPBlock{CIDR: cidr, Except: []string{except}})
		for _, r := range ranges {
			if !r.first.IsValid() || r.first.BitLen() != r.last.BitLen() || r.last.Less(r.first) {
				t.Fatalf("invalid range %v", r)
			}
		}
		whole, errWhole := netip.ParsePrefix(cidr)
		hole, errHole := netip.ParsePrefix(except)
		addr, errAddr := netip.ParseAddr(address)
		if errWhole != nil || errHole != nil || errAddr != nil || whole.Addr().Is4In6() || hole.Addr().Is4In6() || addr.Zone() != "" {
			return
		}
		got := slices.ContainsFunc(ranges, func(r addrRange) bool { return r.contains(addr) })
		if want := whole.Contains(addr) && !hole.Contains(addr); got != want {
			t.Errorf("%v contain %s: got %t, want %t", ranges, addr, got, want)
		}
	})
}
