package netpolicy

import (
	"net/netip"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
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
	w := &world{subnet: subnet4, pods: []pod{{addr: client4, namespace: "app"}, {addr: client4.Next(), namespace: "other"}}}
	w.policies, w.overLimit = checkLimits(policies)
	return w
}

func TestTableGrowsWithThePolicy(t *testing.T) {
	const n = 150
	policy := largePolicy(1, n)
	c := render(tableOf("id"), "bridge", "revision", []ruleset{worldOf(policy).plan()})

	if got := len(c.rules[chainIngress]); got != 2 {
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

func TestPolicyOverLimitAffectsOnlyItself(t *testing.T) {
	exceptions := largePolicy(1, 1)
	names := largePolicy(1, 1)
	for range MaxEntries {
		block := exceptions.Spec.Ingress[0].From[0].IPBlock
		block.Except = append(block.Except, "192.0.2.1/32")
	}
	for range MaxRules {
		r := &names.Spec.Ingress[0]
		r.Ports = append(r.Ports, networkingv1.NetworkPolicyPort{Port: new(intstr.FromString("http"))})
	}

	for name, large := range map[string]*networkingv1.NetworkPolicy{
		"rules":                    largePolicy(MaxRules, 1),
		"entries":                  largePolicy(1, MaxEntries/2+1),
		"exceptions":               exceptions,
		"named ports":              names,
		"together with the others": largePolicy(MaxRules-1, 1),
	} {
		t.Run(name, func(t *testing.T) {
			large.CreationTimestamp = metav1.Unix(2, 0)
			older := parsePolicy(t, "{podSelector: {}, policyTypes: [Ingress], ingress: [{ports: [{port: 8081}]}]}")
			older.CreationTimestamp = metav1.Unix(1, 0)
			neighbour := largePolicy(MaxRules-1, 1)
			neighbour.Namespace = "other"
			neighbour.CreationTimestamp = metav1.Unix(3, 0)
			peer := netip.MustParseAddr("198.18.0.2")

			rules := worldOf(large, older, neighbour).plan()
			for c, want := range map[connection]bool{
				{client4, peer, "TCP", 2}:        false,
				{client4, peer, "TCP", 8081}:     true,
				{client4.Next(), peer, "TCP", 2}: true,
			} {
				if got := rules.allows("Ingress", c); got != want {
					t.Errorf("%+v: got %t, want %t", c, got, want)
				}
			}
		})
	}

	if worldOf(largePolicy(MaxRules, 1)).plan().allows("Ingress", connection{client4, client4.Next(), "TCP", 80}) {
		t.Error("a policy over the limit does not isolate its pods")
	}
}
