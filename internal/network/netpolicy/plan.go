package netpolicy

import (
	"fmt"
	"net/netip"
	"slices"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// A pod is one address of a pod, with the properties that policies refer to.
type pod struct {
	addr      netip.Addr
	namespace string
	labels    labels.Set
	ports     []v1.ContainerPort
}

// A world is the input of plan for one IP family.
type world struct {
	subnet   netip.Prefix
	policies []*networkingv1.NetworkPolicy // with the API's defaults
	pods     []pod                         // sorted by address
	// namespaces maps the name of each namespace to its labels.
	namespaces map[string]labels.Set
	// servers are the node's API server and DNS server, which egress rules may admit as if they were pods.
	servers []server
}

// A ruleset is the result of plan. It is immutable.
type ruleset struct {
	subnet          netip.Prefix
	ingress, egress direction
	// sockets has, for each port name, the addresses and port numbers that it stands for.
	sockets map[portName][]netip.AddrPort
}

// A direction is ingress or egress. A pod is isolated in a direction if a policy of that type selects the pod.
// The new connections of isolated pods are dropped, unless a rule allows them.
type direction struct {
	isolated []netip.Addr
	rules    []rule
}

// A rule allows the connections between any of pods and any of peers, to any of ports. Its lists are sorted, and their
// ranges are disjoint. It is never expanded into pairs, whose number would grow with the square of a policy's size.
type rule struct {
	policy string // namespace/name
	pods   []addrRange
	peers  []addrRange // nil matches every address
	ports  ports
}

// plan translates policies into rules. Equal worlds yield equal rulesets.
func (w *world) plan() ruleset {
	r := ruleset{subnet: w.subnet, sockets: namedSockets(w.pods)}
	for _, policy := range w.policies {
		r.add(w.scopeOf(policy))
	}

	r.ingress.isolated = sortedSet(r.ingress.isolated)
	r.egress.isolated = sortedSet(r.egress.isolated)
	r.dropUnusedSockets()
	return r
}

// add isolates the pods of a policy, and allows what its rules allow.
func (r *ruleset) add(s scope) {
	if len(s.selected) == 0 {
		return
	}
	spec := s.policy.Spec

	if slices.Contains(spec.PolicyTypes, networkingv1.PolicyTypeIngress) {
		var rules []rule
		for _, written := range spec.Ingress {
			rules = append(rules, s.translate(written.From, written.Ports)...)
		}
		r.ingress.isolated = append(r.ingress.isolated, s.selected...)
		r.ingress.rules = append(r.ingress.rules, joinPeers(rules)...)
	}

	if slices.Contains(spec.PolicyTypes, networkingv1.PolicyTypeEgress) {
		var rules []rule
		for _, written := range spec.Egress {
			rules = append(rules, s.translate(written.To, written.Ports)...)
		}
		r.egress.isolated = append(r.egress.isolated, s.selected...)
		r.egress.rules = append(r.egress.rules, joinPeers(rules)...)
		r.egress.rules = append(r.egress.rules, s.toServers(spec.Egress)...)
	}
}

// joinPeers joins the rules of one policy that have the same ports. A template's loop over a list of addresses
// thus costs a packet one lookup.
func joinPeers(rules []rule) []rule {
	var joined []rule
	byPorts := map[string]int{}
	for _, r := range rules {
		key := fmt.Sprint(r.ports)
		i, ok := byPorts[key]
		switch {
		case !ok:
			byPorts[key] = len(joined)
			joined = append(joined, r)
		case r.peers == nil || joined[i].peers == nil:
			joined[i].peers = nil
		default:
			joined[i].peers = append(joined[i].peers, r.peers...)
		}
	}
	for i := range joined {
		joined[i].peers = mergeRanges(joined[i].peers)
	}
	return joined
}

// dropUnusedSockets keeps the names that a rule uses, so that the ports of other pods do not change the ruleset.
func (r *ruleset) dropUnusedSockets() {
	used := map[portName][]netip.AddrPort{}
	for _, rule := range slices.Concat(r.ingress.rules, r.egress.rules) {
		for _, name := range rule.ports.named {
			used[name] = r.sockets[name]
		}
	}
	r.sockets = used
}

// A scope is a policy with the addresses of the pods that it selects.
type scope struct {
	*world
	policy   *networkingv1.NetworkPolicy
	selected []netip.Addr
}

func (w *world) scopeOf(policy *networkingv1.NetworkPolicy) scope {
	selected := w.selectPods(policy.Namespace, networkingv1.NetworkPolicyPeer{PodSelector: &policy.Spec.PodSelector})
	return scope{w, policy, addresses(selected)}
}

func (s scope) newRule(peers []addrRange, allowed ports) rule {
	return rule{s.policy.Namespace + "/" + s.policy.Name, rangesOf(s.selected), peers, allowed}
}

// translate translates an ingress or egress rule. It returns nothing if the peers match no address of the family.
func (s scope) translate(peers []networkingv1.NetworkPolicyPeer, allowed []networkingv1.NetworkPolicyPort) []rule {
	var ranges []addrRange
	var pods []netip.Addr
	for _, p := range peers {
		if p.IPBlock == nil {
			pods = sortedSet(append(pods, addresses(s.selectPods(s.policy.Namespace, p))...))
			continue
		}
		for _, r := range blockRanges(p.IPBlock) {
			if r.first.Is4() == s.subnet.Addr().Is4() {
				ranges = append(ranges, r)
			}
		}
	}

	ranges = mergeRanges(append(ranges, rangesOf(pods)...))
	if len(peers) > 0 && len(ranges) == 0 {
		return nil
	}
	return []rule{s.newRule(ranges, parsePorts(allowed))}
}

func (w *world) selectPods(namespace string, p networkingv1.NetworkPolicyPeer) []pod {
	matches := w.matcher(namespace, p)
	var selected []pod
	for _, candidate := range w.pods {
		if matches(candidate) {
			selected = append(selected, candidate)
		}
	}
	return selected
}

// matcher compiles the selectors of a peer in a policy of namespace.
func (w *world) matcher(namespace string, p networkingv1.NetworkPolicyPeer) func(pod) bool {
	pods := selector(p.PodSelector)
	namespaces := selector(p.NamespaceSelector)
	return func(candidate pod) bool {
		if p.NamespaceSelector == nil {
			return candidate.namespace == namespace && pods.Matches(candidate.labels)
		}
		namespaceLabels, known := w.namespaces[candidate.namespace]
		if !known { // a static pod may precede its namespace
			namespaceLabels = labels.Set{v1.LabelMetadataName: candidate.namespace}
		}
		return namespaces.Matches(namespaceLabels) && pods.Matches(candidate.labels)
	}
}

// selector compiles a label selector. A nil selector matches everything.
func selector(written *metav1.LabelSelector) labels.Selector {
	if written == nil {
		return labels.Everything()
	}
	s, err := metav1.LabelSelectorAsSelector(written)
	if err != nil {
		return labels.Nothing() // the API rejects such a policy
	}
	return s
}

func addresses(pods []pod) []netip.Addr {
	all := make([]netip.Addr, len(pods))
	for i, p := range pods {
		all[i] = p.addr
	}
	return all
}

// sortedSet sorts addresses and removes duplicates. It modifies its argument.
func sortedSet(all []netip.Addr) []netip.Addr {
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all)
}
