package netpolicy

import (
	"math/rand/v2"
	"net/netip"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var client4 = netip.MustParseAddr("10.77.0.2")

// largePolicy returns a policy whose rules have n addresses and n ports each, none of which touch.
func largePolicy(rules, n int) *networkingv1.NetworkPolicy {
	policy := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "app", Name: "large"}}
	policy.Spec.PolicyTypes = []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}
	addr, port := netip.MustParseAddr("198.18.0.0"), int32(0)
	for range rules {
		var r networkingv1.NetworkPolicyIngressRule
		for range n {
			addr, port = addr.Next().Next(), port+2
			r.From = append(r.From, networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: addr.String() + "/32"}})
			r.Ports = append(r.Ports, networkingv1.NetworkPolicyPort{Port: new(intstr.FromInt32(port))})
		}
		policy.Spec.Ingress = append(policy.Spec.Ingress, r)
	}
	return policy
}

// worldOf returns a world with one pod in each of the namespaces app and other.
func worldOf(policies ...*networkingv1.NetworkPolicy) *world {
	return &world{subnet: subnet4, policies: policies, pods: []pod{{addr: client4, namespace: "app"}, {addr: client4.Next(), namespace: "other"}}}
}

func TestTableGrowsWithThePolicy(t *testing.T) {
	const n = 150
	policy := largePolicy(1, n)
	c := newContent(filterTable("id"), "revision")
	filter{"bridge", []ruleset{worldOf(policy).plan()}}.render(c)

	if got := len(c.rules["ingress-revision"]); got != 2 {
		t.Errorf("got %d rules, want one that allows and one that drops", got)
	}
	elements := 0
	for _, set := range c.sets {
		elements += len(set.elements)
	}
	if want := 4*n + 1; elements != want {
		t.Errorf("got %d elements, want %d: two for each address and port, and the pod's hairpin", elements, want)
	}
}

// cloudRanges returns a list of IPv4 and IPv6 ranges as providers publish them, some of which contain or repeat others.
func cloudRanges(r *rand.Rand) []netip.Prefix {
	ranges := make([]netip.Prefix, 8000)
	for i := range ranges {
		a, b, c := byte(r.IntN(256)), byte(r.IntN(256)), byte(r.IntN(256))
		switch {
		case i%10 == 9:
			outer := ranges[r.IntN(i)]
			ranges[i] = netip.PrefixFrom(outer.Addr(), min(outer.Bits()+r.IntN(3), outer.Addr().BitLen()))
		case i%4 == 0:
			ranges[i] = netip.PrefixFrom(netip.AddrFrom16([16]byte{0x20, 0x01, 0x0d, 0xb8, a, b, c}), 46+r.IntN(11)).Masked()
		default:
			ranges[i] = netip.PrefixFrom(netip.AddrFrom4([4]byte{100, a, b, c}), 22+r.IntN(11)).Masked()
		}
	}
	return ranges
}

// cloudPolicies returns the ways to write a list of ranges as the ingress of all pods.
func cloudPolicies(ranges []netip.Prefix) map[string]*networkingv1.NetworkPolicy {
	var peers []networkingv1.NetworkPolicyPeer
	var rules []networkingv1.NetworkPolicyIngressRule
	all4, all6 := &networkingv1.IPBlock{CIDR: "0.0.0.0/0"}, &networkingv1.IPBlock{CIDR: "::/0"}
	for _, prefix := range ranges {
		peer := networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: prefix.String()}}
		peers = append(peers, peer)
		rules = append(rules, networkingv1.NetworkPolicyIngressRule{From: []networkingv1.NetworkPolicyPeer{peer}})
		if prefix.Addr().Is4() {
			all4.Except = append(all4.Except, prefix.String())
		} else {
			all6.Except = append(all6.Except, prefix.String())
		}
	}
	policyOf := func(rules ...networkingv1.NetworkPolicyIngressRule) *networkingv1.NetworkPolicy {
		policy := largePolicy(0, 0)
		policy.Spec.Ingress = rules
		return policy
	}
	return map[string]*networkingv1.NetworkPolicy{
		"one rule":   policyOf(networkingv1.NetworkPolicyIngressRule{From: peers}),
		"many rules": policyOf(rules...),
		"exceptions": policyOf(networkingv1.NetworkPolicyIngressRule{From: []networkingv1.NetworkPolicyPeer{{IPBlock: all4}, {IPBlock: all6}}}),
	}
}

// dualStack returns the worlds of one pod with an address of each family.
func dualStack(policy *networkingv1.NetworkPolicy) []*world {
	var worlds []*world
	for _, subnet := range []netip.Prefix{subnet4, subnet6} {
		pods := []pod{{addr: subnet.Addr().Next().Next(), namespace: "app"}}
		worlds = append(worlds, &world{subnet: subnet, policies: []*networkingv1.NetworkPolicy{policy}, pods: pods})
	}
	return worlds
}

func TestAddressListIsOneLookup(t *testing.T) {
	r := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	ranges := cloudRanges(r)
	for name, policy := range cloudPolicies(ranges) {
		for _, w := range dualStack(policy) {
			rules := w.plan()
			if got := len(rules.ingress.rules); got != 1 {
				t.Fatalf("%s: got %d rules, want 1", name, got)
			}
			for range 100 {
				edges, _ := parseRange(pick(r, ranges...).String())
				c := connection{w.pods[0].addr, pick(r, edges.first.Prev(), edges.first, edges.last, edges.last.Next()), "TCP", 80}
				if c.own.Is4() != c.other.Is4() {
					continue
				}
				if got, want := rules.allows("Ingress", c), modelAllows(w, "Ingress", c); got != want {
					t.Errorf("%s: %+v: got %t, want %t", name, c, got, want)
				}
			}
		}
	}
}
