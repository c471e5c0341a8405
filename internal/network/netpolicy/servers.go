package netpolicy

import (
	"net/netip"
	"slices"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// A server is the node's API server or its DNS server. In other clusters these servers are pods, so a policy
// that was written for such a cluster must be able to admit them by a pod's labels and ports.
type server struct {
	// socket is where connections arrive, after any translation.
	socket netip.AddrPort
	// pod is what selectors see. Its ports are the server's usual ports, even if the socket has another.
	pod pod
	// aliases are the addresses that an ipBlock may name.
	aliases []netip.Addr
}

// dnsServer stands in for CoreDNS.
func dnsServer(socket netip.AddrPort) server {
	return server{socket: socket, aliases: []netip.Addr{socket.Addr()}, pod: pod{
		namespace: metav1.NamespaceSystem,
		labels:    labels.Set{"k8s-app": "kube-dns"},
		ports: []v1.ContainerPort{
			{Name: "dns", Protocol: v1.ProtocolUDP, ContainerPort: 53},
			{Name: "dns-tcp", Protocol: v1.ProtocolTCP, ContainerPort: 53},
		},
	}}
}

// apiServer stands in for kubeadm's API server, which also has a cluster IP and the host's address.
func apiServer(socket netip.AddrPort, aliases ...netip.Addr) server {
	s := server{socket: socket, aliases: append([]netip.Addr{socket.Addr()}, aliases...), pod: pod{
		namespace: metav1.NamespaceSystem,
		labels:    labels.Set{"component": "kube-apiserver", "tier": "control-plane"},
	}}
	for _, port := range []uint16{443, 6443, socket.Port()} {
		s.pod.ports = append(s.pod.ports, v1.ContainerPort{Protocol: v1.ProtocolTCP, ContainerPort: int32(port)})
	}
	return s
}

// toServers returns the rules that let a policy's pods reach the servers that its egress rules admit.
func (s scope) toServers(egress []networkingv1.NetworkPolicyEgressRule) []rule {
	var rules []rule
	for _, server := range s.servers {
		port := server.socket.Port()
		allowed := map[v1.Protocol][]portRange{}
		for _, written := range egress {
			for _, protocol := range s.protocolsTo(server, written) {
				allowed[protocol] = []portRange{{port, port}}
			}
		}
		if len(allowed) > 0 {
			rules = append(rules, s.newRule(rangesOf([]netip.Addr{server.socket.Addr()}), ports{numbered: allowed}))
		}
	}
	return rules
}

// protocolsTo returns the protocols over which an egress rule admits a server.
func (s scope) protocolsTo(server server, written networkingv1.NetworkPolicyEgressRule) []v1.Protocol {
	isServer := func(p networkingv1.NetworkPolicyPeer) bool {
		if p.IPBlock == nil {
			return s.matcher(s.policy.Namespace, p)(server.pod)
		}
		return slices.ContainsFunc(blockRanges(p.IPBlock), func(r addrRange) bool { return slices.ContainsFunc(server.aliases, r.contains) })
	}
	if len(written.To) > 0 && !slices.ContainsFunc(written.To, isServer) {
		return nil
	}

	allowed := parsePorts(written.Ports)
	var protocols []v1.Protocol
	for _, port := range server.pod.ports {
		if allowed.match(port) {
			protocols = append(protocols, port.Protocol)
		}
	}
	return protocols
}
