package netpolicy

import (
	"net/netip"
	"slices"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"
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
}

// A direction is ingress or egress. A pod is isolated in a direction if a policy of that type selects the pod.
// The new connections of isolated pods are dropped, unless a rule allows them.
type direction struct {
	isolated []netip.Addr
	rules    []rule
}

// A rule allows connections between any of pods and a peer.
type rule struct {
	policy string // namespace/name
	pods   []netip.Addr
	peer   peer
	ports  portRange
}

// A peer is either a list or a range of addresses. The zero value matches all.
type peer struct {
	list []netip.Addr
	addrRange
}

// A portRange is a range of destination ports. The zero value matches all packets, of any protocol.
type portRange struct {
	protocol    v1.Protocol
	first, last uint16
}

func (r portRange) contains(protocol v1.Protocol, port uint16) bool {
	if r.protocol == "" {
		return true
	}
	return r.protocol == protocol && r.first <= port && port <= r.last
}

// plan translates policies into rules. Equal worlds yield equal rulesets.
func (w *world) plan() ruleset {
	r := ruleset{subnet: w.subnet}
	for _, policy := range w.policies {
		selected := w.selectPods(policy.Namespace, networkingv1.NetworkPolicyPeer{PodSelector: &policy.Spec.PodSelector})
		if len(selected) == 0 {
			continue
		}
		s := scope{w, policy, selected}
		if slices.Contains(policy.Spec.PolicyTypes, networkingv1.PolicyTypeIngress) {
			r.ingress.isolated = append(r.ingress.isolated, addresses(selected)...)
			for _, written := range policy.Spec.Ingress {
				r.ingress.rules = append(r.ingress.rules, s.ingress(written)...)
			}
		}
		if slices.Contains(policy.Spec.PolicyTypes, networkingv1.PolicyTypeEgress) {
			r.egress.isolated = append(r.egress.isolated, addresses(selected)...)
			for _, written := range policy.Spec.Egress {
				r.egress.rules = append(r.egress.rules, s.egress(written)...)
			}
		}
	}

	r.ingress.isolated = sortedSet(r.ingress.isolated)
	r.egress.isolated = sortedSet(r.egress.isolated)
	return r
}

// A scope is a policy with the pods that it selects.
type scope struct {
	*world
	policy   *networkingv1.NetworkPolicy
	selected []pod
}

func (s scope) name() string { return s.policy.Namespace + "/" + s.policy.Name }

// ingress translates an ingress rule. Its named ports are those of the selected pods.
func (s scope) ingress(written networkingv1.NetworkPolicyIngressRule) []rule {
	var rules []rule
	numbered, named := splitPorts(written.Ports)
	selected := addresses(s.selected)
	for _, from := range s.peers(written.From) {
		for _, ports := range numbered {
			rules = append(rules, rule{s.name(), selected, from, ports})
		}
		for _, group := range groupByPort(s.selected, named) {
			rules = append(rules, rule{s.name(), group.pods, from, group.port})
		}
	}
	return rules
}

// egress translates an egress rule. Its named ports are those of the pods among the peers.
func (s scope) egress(written networkingv1.NetworkPolicyEgressRule) []rule {
	var rules []rule
	numbered, named := splitPorts(written.Ports)
	selected := addresses(s.selected)
	for _, to := range s.peers(written.To) {
		for _, ports := range numbered {
			rules = append(rules, rule{s.name(), selected, to, ports})
		}
		if len(named) == 0 {
			continue
		}
		within := slices.DeleteFunc(slices.Clone(s.pods), func(p pod) bool { return !to.contains(p.addr) })
		for _, group := range groupByPort(within, named) {
			rules = append(rules, rule{s.name(), selected, peer{list: group.pods}, group.port})
		}
	}

	for _, server := range s.servers {
		for _, protocol := range s.protocolsTo(server, written) {
			port := server.socket.Port()
			rules = append(rules, rule{s.name(), selected, peer{list: []netip.Addr{server.socket.Addr()}}, portRange{protocol, port, port}})
		}
	}
	return rules
}

// peers translates the peers of a rule. It returns nothing if they match no address of the family.
func (s scope) peers(written []networkingv1.NetworkPolicyPeer) []peer {
	if len(written) == 0 {
		return []peer{{}}
	}
	var peers []peer
	var pods []netip.Addr
	for _, p := range written {
		if p.IPBlock == nil {
			pods = append(pods, addresses(s.selectPods(s.policy.Namespace, p))...)
			continue
		}
		for _, r := range blockRanges(p.IPBlock) {
			if r.first.Is4() == s.subnet.Addr().Is4() {
				peers = append(peers, peer{addrRange: r})
			}
		}
	}

	if len(pods) > 0 {
		peers = append(peers, peer{list: sortedSet(pods)})
	}
	return peers
}

func (p peer) contains(addr netip.Addr) bool {
	if p.list != nil {
		return slices.Contains(p.list, addr)
	}
	return !p.first.IsValid() || p.addrRange.contains(addr)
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

// A portName refers to the container ports of that name and protocol.
type portName struct {
	protocol v1.Protocol
	name     string
}

func (n portName) matches(port v1.ContainerPort) bool {
	return port.Name == n.name && port.Protocol == n.protocol
}

// splitPorts separates the ports of a rule into numbered and named ports. A rule without ports matches all.
func splitPorts(written []networkingv1.NetworkPolicyPort) (numbered []portRange, named []portName) {
	if len(written) == 0 {
		return []portRange{{}}, nil
	}
	for _, p := range written {
		protocol := ptr.Deref(p.Protocol, v1.ProtocolTCP)
		switch {
		case p.Port == nil:
			numbered = append(numbered, portRange{protocol, 0, 65535})
		case p.Port.Type == intstr.String:
			named = append(named, portName{protocol, p.Port.StrVal})
		default:
			numbered = append(numbered, portRange{protocol, uint16(p.Port.IntVal), uint16(ptr.Deref(p.EndPort, p.Port.IntVal))})
		}
	}
	return numbered, named
}

// A portGroup has the pods in which a name stands for the same port.
type portGroup struct {
	port portRange
	pods []netip.Addr
}

func groupByPort(pods []pod, names []portName) []portGroup {
	var groups []portGroup
	for _, p := range pods {
		for _, declared := range p.ports {
			if !slices.ContainsFunc(names, func(n portName) bool { return n.matches(declared) }) {
				continue
			}
			port := portRange{declared.Protocol, uint16(declared.ContainerPort), uint16(declared.ContainerPort)}
			i := slices.IndexFunc(groups, func(g portGroup) bool { return g.port == port })
			if i < 0 {
				i = len(groups)
				groups = append(groups, portGroup{port: port})
			}
			groups[i].pods = slices.Compact(append(groups[i].pods, p.addr))
		}
	}
	return groups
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
