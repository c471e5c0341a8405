package netpolicy

import (
	"slices"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// Every new container waits for the one table that holds all policies. These limits of a namespace keep its
// users from delaying the pods of other namespaces, or from making the table too large to write.
const (
	// MaxRules limits the policies of a namespace, their ingress and egress rules, and the named ports of those, together.
	MaxRules = 1000
	// MaxEntries limits the peers, exceptions and ports in those rules, together.
	MaxEntries = 50_000
)

// A size is measured in the units of MaxRules and MaxEntries.
type size struct{ rules, entries int }

func (s *size) addPolicy(policy *networkingv1.NetworkPolicy) {
	s.rules++
	for _, r := range policy.Spec.Ingress {
		s.addRule(r.From, r.Ports)
	}
	for _, r := range policy.Spec.Egress {
		s.addRule(r.To, r.Ports)
	}
}

func (s *size) addRule(peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort) {
	s.rules++
	s.entries += len(peers) + len(ports)
	for _, peer := range peers {
		if peer.IPBlock != nil {
			s.entries += len(peer.IPBlock.Except)
		}
	}
	for _, port := range ports {
		if port.Port != nil && port.Port.Type == intstr.String {
			s.rules++
		}
	}
}

// checkLimits separates the policies that fit the limits of their namespace from those that do not. Older policies
// come first, so that a new policy cannot displace one that works.
func checkLimits(policies []*networkingv1.NetworkPolicy) (within, over []*networkingv1.NetworkPolicy) {
	byAge := slices.SortedStableFunc(slices.Values(policies), func(a, b *networkingv1.NetworkPolicy) int {
		return a.CreationTimestamp.Compare(b.CreationTimestamp.Time)
	})

	used := map[string]size{}
	for _, policy := range byAge {
		total := used[policy.Namespace]
		total.addPolicy(policy)
		if total.rules > MaxRules || total.entries > MaxEntries {
			over = append(over, policy)
			continue
		}
		used[policy.Namespace] = total
		within = append(within, policy)
	}
	return within, over
}
