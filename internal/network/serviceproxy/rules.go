package serviceproxy

import (
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// The chains, whose full names start with HOLDFAST-<instance ID>-S-:
//
//	nat     PREROUTING ── PRE ─┬─ VIPS   cluster IPs    ─┐
//	        OUTPUT ────── OUT ─┼─ EXT    external IPs   ─┼─ one chain per Service port
//	                           └─ PORTS  the host's IPs ─┘
//	        POSTROUTING ─ POST ── MASQ   endpoints whose replies would bypass the host
//	filter  INPUT ─────── INPUT
//	        OUTPUT ────── OUTPUT ─┬─ DENY   external IPs that were not translated
//	        FORWARD ───── FORWARD ┴─ ALLOW  endpoints outside the pod network
//
// The chain of a port without endpoints is empty. Its packets reach no pod, and
// the filter table or a closed port of the host rejects them. These chains accept no
// connection that another host opens; see admit.go.
var (
	natPrerouting  = chain{"nat", "PRE"}
	natOutput      = chain{"nat", "OUT"}
	natPostrouting = chain{"nat", "POST"}
	filterInput    = chain{"filter", "INPUT"}
	filterOutput   = chain{"filter", "OUTPUT"}
	filterForward  = chain{"filter", "FORWARD"}

	clusterIPs  = chain{"nat", "VIPS"}
	externalIPs = chain{"nat", "EXT"}
	hostPorts   = chain{"nat", "PORTS"}
	masquerade  = chain{"nat", "MASQ"}
	deny        = chain{"filter", "DENY"}
	allow       = chain{"filter", "ALLOW"}
)

// sharedChains are the chains whose content depends on all Services.
var sharedChains = []chain{clusterIPs, externalIPs, hostPorts, masquerade, deny, allow}

const (
	dnsPort = 53
	apiPort = 443
	// closedPort is a privileged port that IANA has not assigned. A pod's packet for a
	// cluster IP without endpoints is sent to it on the bridge's address, where the
	// kernel refuses it. Rejected in FORWARD, the packet would first cause an ICMP
	// redirect, whose rate limit then suppresses the ICMP error. A REJECT in INPUT
	// does not work either: br_netfilter sends its TCP reset untranslated.
	closedPort = 4
	// maxChainName is the limit of iptables, in bytes.
	maxChainName = 28
)

const (
	// established matches the packets of a connection once it has had a reply.
	established = "-m conntrack --ctstate RELATED,ESTABLISHED"
	// translated matches the connections that a Service has sent to an endpoint.
	translated = "-m conntrack --ctstate DNAT"
)

// A chain is named without the instance's prefix.
type chain struct{ table, name string }

// A ruleset maps chains to their rules, in the syntax of iptables.
type ruleset map[chain][]string

func (r ruleset) add(c chain, format string, args ...any) {
	r[c] = append(r[c], fmt.Sprintf(format, args...))
}

// reject adds rules that refuse packets of every protocol.
func (r ruleset) reject(c chain, match string) {
	r.add(c, "%s -p tcp %s", match, rejection("tcp"))
	r.add(c, "%s %s", match, rejection(""))
}

// rejection returns the target that refuses a connection at once. TCP gets a reset,
// because ICMP errors are rate limited.
func rejection(protocol string) string {
	if protocol == "tcp" {
		return "-j REJECT --reject-with tcp-reset"
	}
	return "-j REJECT"
}

// A Network is one IP family of an instance's pod network.
type Network struct {
	// ID identifies the instance: at most 8 letters and digits.
	ID string
	// Bridge is the name of the pods' bridge.
	Bridge string
	// PodSubnet contains the pods' addresses. Its first address is the bridge's.
	PodSubnet netip.Prefix
	// ServiceRange contains the cluster IPs.
	ServiceRange netip.Prefix
	// Allowed are the networks of other hosts that may connect to cluster IPs.
	Allowed []netip.Prefix
	// API is the API server's socket, to which the Service default/kubernetes leads. Optional.
	API netip.AddrPort
}

// apiClusterIP returns the cluster IP of the Service default/kubernetes.
func (n Network) apiClusterIP() netip.Addr { return n.ServiceRange.Masked().Addr().Next() }

// apiRules returns the first rules of the chain of cluster IPs. They route the Service default/kubernetes
// before the API has listed it, because the first container of a boot may already use it.
func (n Network) apiRules() []string {
	if !n.API.IsValid() {
		return nil
	}
	return []string{fmt.Sprintf("%s -j DNAT --to-destination %s", frontend{"tcp", n.apiClusterIP(), apiPort}.match(), n.API)}
}

func (n Network) reachesClusterIPs(client netip.Addr) bool {
	return n.PodSubnet.Contains(client) || slices.ContainsFunc(n.Allowed, func(p netip.Prefix) bool { return p.Contains(client) })
}

func (n Network) gateway() netip.Addr { return n.PodSubnet.Masked().Addr().Next() }

func (n Network) isIPv6() bool { return n.PodSubnet.Addr().Is6() }

func (n Network) family() iptables.Family { return iptables.FamilyOf(n.PodSubnet.Addr()) }

func (n Network) ipFamily() v1.IPFamily {
	if n.isIPv6() {
		return v1.IPv6Protocol
	}
	return v1.IPv4Protocol
}

func (n Network) addressFamily() int {
	if n.isIPv6() {
		return unix.AF_INET6
	}
	return unix.AF_INET
}

func (n Network) chainPrefix() string { return instancePrefix + n.ID + "-S-" }

// instancePrefix starts the chain names of all instances, podnet's included.
const instancePrefix = "HOLDFAST-"

func (n Network) jump(c chain) string { return "-j " + n.chainPrefix() + c.name }

// baseRules returns the chains that do not depend on Services. dns is the address
// of the name server, or the zero value.
func (n Network) baseRules(host *hostState, dns netip.AddrPort) ruleset {
	r := ruleset{}
	gateway := n.gateway()
	if dns.IsValid() {
		for _, protocol := range []string{"udp", "tcp"} {
			redirect := fmt.Sprintf("%s -j DNAT --to-destination %s", frontend{protocol, gateway, dnsPort}.match(), dns)
			r.add(natPrerouting, "-i %s %s", n.Bridge, redirect)
			r.add(natOutput, "%s", redirect)
		}
	}

	if !host.liberalConntrack {
		// Conntrack does not translate a packet outside its TCP window. The receiver would answer
		// it with a reset, which ends the connection (kubernetes/kubernetes#74839).
		r.add(filterForward, "-i %s -m conntrack --ctstate INVALID -j DROP", n.Bridge)
		r.add(filterForward, "-o %s -m conntrack --ctstate INVALID -j DROP", n.Bridge)
	}

	fromPods := fmt.Sprintf("-i %s -d %s", n.Bridge, n.ServiceRange)
	r.add(natPrerouting, "%s %s", fromPods, n.jump(clusterIPs))
	for _, protocol := range []string{"udp", "tcp"} {
		r.add(natPrerouting, "%s -p %s -j DNAT --to-destination %s", fromPods, protocol, netip.AddrPortFrom(gateway, closedPort))
	}

	r.add(natPrerouting, "%s -j ACCEPT", fromPods) // skip the rules of a cluster with the same range
	if host.overlap == nil {
		toRange := "-d " + n.ServiceRange.String()
		r.add(natOutput, "%s %s", toRange, n.jump(clusterIPs))
		r.reject(filterOutput, toRange)
		r.reject(filterForward, toRange)
		for _, allowed := range n.Allowed {
			r.add(natPrerouting, "-s %s %s %s", allowed, toRange, n.jump(clusterIPs))
			// An endpoint outside the pod network would reply to the client directly.
			outside := fmt.Sprintf("-s %s ! -o %s -m conntrack --ctstate DNAT --ctorigdst %s", allowed, n.Bridge, n.ServiceRange)
			r.add(natPostrouting, "%s -j MASQUERADE", outside)
			for _, side := range []string{"-s", "-d"} {
				r.add(filterForward, "%s %s %s %s --ctorigdst %s -j ACCEPT", side, allowed, established, translated, n.ServiceRange)
			}
		}
	} else {
		r.reject(filterForward, fromPods)
	}

	if n.isIPv6() {
		// The kernel cannot route packets from ::1 to a pod. Refused there, a client of
		// localhost tries 127.0.0.1.
		r.add(natOutput, "-d ::1 -j RETURN")
	}

	for _, c := range []chain{natPrerouting, natOutput} {
		r.add(c, "%s", n.jump(externalIPs))
		r.add(c, "-m addrtype --dst-type LOCAL %s", n.jump(hostPorts))
	}

	for _, c := range []chain{filterOutput, filterForward} {
		r.add(c, "-m conntrack --ctstate NEW %s", n.jump(deny))
	}
	r.add(filterForward, "%s %s %s", established, translated, n.jump(allow))

	if !n.isIPv6() {
		// Host ports work on 127.0.0.1 through the bridge's route_localnet, which would
		// also let pods reach the host's loopback services (CVE-2020-8558).
		r.add(natPostrouting, "-s 127.0.0.0/8 -o %s -j MASQUERADE", n.Bridge)
		r.add(filterInput, "-i %s -s 127.0.0.0/8 -j DROP", n.Bridge)
		r.add(filterInput, "-i %s -d 127.0.0.0/8 -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j DROP", n.Bridge)
	}

	// The name server and the endpoints on the host network must be reachable despite a host firewall.
	for _, match := range []string{"-i " + n.Bridge, "-i lo", established} {
		r.add(filterInput, "-d %s %s %s -j ACCEPT", gateway, match, translated)
	}

	if !host.bridgeNetfilter {
		// A reply from pod to pod would be bridged without being translated back.
		r.add(natPostrouting, "-s %s -o %s -m conntrack --ctstate DNAT -j MASQUERADE", n.PodSubnet, n.Bridge)
	}
	r.add(natPostrouting, "-m conntrack --ctstate DNAT %s", n.jump(masquerade))
	return r
}

// portRules are the rules of one Service port. They are cached, so that a sync
// formats only what changed.
type portRules struct {
	// chains contains the port's own chains, which pick an endpoint. external is the one of them to which
	// the port's exposures lead.
	chains   ruleset
	external chain
	// dispatch is the port's rule in the chain of cluster IPs.
	dispatch string
}

func (n Network) portRules(s *servicePort) portRules {
	internal := n.portChain(s, "internal")
	p := portRules{
		chains: ruleset{internal: n.balance(s, s.internal)}, external: internal,
		dispatch: fmt.Sprintf("%s %s %s", s.clusterIP.match(), s.comment(), n.jump(internal)),
	}
	if len(s.exposures) > 0 && !slices.Equal(s.internal, s.external) {
		p.external = n.portChain(s, "external")
		p.chains[p.external] = n.balance(s, s.external)
	}
	return p
}

// portChain names one of a port's chains with as much of a hash as fits into a chain's name. That is few enough
// bits to search for a Service name that collides, so the hash includes the UID, which no user can choose.
func (n Network) portChain(s *servicePort, purpose string) chain {
	return chain{"nat", s.hash(purpose + string(s.uid))[:maxChainName-len(n.chainPrefix())]}
}

// balance returns rules that pick one of the endpoints with equal probability. With
// session affinity, each endpoint has a list of its recent clients.
func (n Network) balance(s *servicePort, endpoints []netip.AddrPort) []string {
	var sticky, random []string
	for i, endpoint := range endpoints {
		match := "-p " + s.clusterIP.protocol
		target := " -j DNAT --to-destination " + endpoint.String()
		var chance, remember string
		if left := len(endpoints) - i; left > 1 {
			chance = " -m statistic --mode random --probability " + strconv.FormatFloat(1/float64(left), 'f', 10, 64)
		}
		if s.affinity > 0 {
			recent := " -m recent --name " + n.chainPrefix() + s.hash(endpoint.String())[:16]
			sticky = append(sticky, fmt.Sprintf("%s%s --update --seconds %d --reap%s", match, recent, s.affinity, target))
			remember = recent + " --set"
		}
		random = append(random, match+chance+remember+target)
	}
	return append(sticky, random...)
}

// serviceRules returns the shared chains and the chains of all ports.
func (n Network) serviceRules(ports []*servicePort, rules map[*servicePort]portRules, bindings []binding) ruleset {
	r := make(ruleset, len(ports)+len(sharedChains))
	for _, c := range sharedChains {
		r[c] = nil
	}
	r[clusterIPs] = n.apiRules()

	pods := map[netip.Addr]bool{}
	for _, s := range ports {
		maps.Copy(r, rules[s].chains)
		r[clusterIPs] = append(r[clusterIPs], rules[s].dispatch)
		for _, endpoint := range s.serving {
			if n.PodSubnet.Contains(endpoint.Addr()) && endpoint.Addr() != n.gateway() {
				pods[endpoint.Addr()] = true
			}
		}
	}

	// A pod that reaches itself through a Service must not see its own address as
	// the source. All other clients retain their address: pods route replies via the host.
	for _, pod := range slices.SortedFunc(maps.Keys(pods), netip.Addr.Compare) {
		r.add(masquerade, "-s %s -d %s -j MASQUERADE", pod, pod)
	}

	for _, b := range bindings {
		n.addBinding(r, b, rules[b.target].external)
	}
	return r
}

// addBinding adds the rules that lead the traffic of a binding to target, the chain that picks an endpoint.
func (n Network) addBinding(r ruleset, b binding, target chain) {
	n.addFrontend(r, b, target)

	for _, endpoint := range b.target.external {
		if n.PodSubnet.Contains(endpoint.Addr()) {
			continue
		}
		flow := fmt.Sprintf("-p %s -m conntrack --ctorigdstport %d --ctreplsrc %s --ctreplsrcport %d", b.protocol, b.port, endpoint.Addr(), endpoint.Port())
		r.add(masquerade, "%s -j MASQUERADE", flow)
		r.add(allow, "%s -j ACCEPT", flow)
	}
}

// addFrontend adds the rules that match the clients of a binding.
func (n Network) addFrontend(r ruleset, b binding, target chain) {
	from := hostPorts
	if b.addr.IsValid() {
		from = externalIPs
		if len(b.target.external) == 0 || b.target.clients.restricted {
			r.add(deny, "%s -m conntrack ! --ctstate DNAT %s", b.match(), rejection(b.protocol))
		}
	}

	for _, addr := range b.except {
		r.add(from, "%s -j RETURN", frontend{b.protocol, addr, b.port}.match())
	}
	if b.limit.offHost {
		r.add(from, "%s -m addrtype --src-type LOCAL -j RETURN", b.match())
	}
	admit := func(match string, target chain) {
		rule := fmt.Sprintf("%s %s %s", match, b.target.comment(), n.jump(target))
		if !b.target.clients.restricted {
			r.add(from, "%s", rule)
		}
		for _, source := range b.target.clients.ranges {
			r.add(from, "-s %s %s", source, rule)
		}
	}
	coversLoopback := !b.addr.IsValid() && !n.isIPv6()
	hasRemoteEndpoints := len(b.onHost) < len(b.target.external)
	loopback := "-d 127.0.0.0/8 " + b.match()
	switch {
	case coversLoopback && b.limit.offLoopback:
		r.add(from, "%s -j RETURN", loopback)
	case coversLoopback && hasRemoteEndpoints:
		// The kernel cannot route a packet from 127.0.0.1 to another host. If no endpoint is on this
		// host, the closed port refuses the connection.
		local := n.portChain(b.target, "loopback")
		r[local] = n.balance(b.target, b.onHost)
		admit(loopback, local)
		r.add(from, "%s -j RETURN", loopback)
	}

	admit(b.match(), target)
}

func (f frontend) match() string {
	match := fmt.Sprintf("-p %s -m %s --dport %d", f.protocol, f.protocol, f.port)
	if f.addr.IsValid() {
		return "-d " + f.addr.String() + " " + match
	}
	return match
}

// comment returns the match that names the port in a rule. The name needs no escaping, because the API
// accepts only DNS labels for its parts.
func (s *servicePort) comment() string { return `-m comment --comment "` + s.name + `"` }

// hash returns a stable name for something that belongs to the port.
func (s *servicePort) hash(purpose string) string {
	sum := sha256.Sum256([]byte(s.name + " " + s.clusterIP.protocol + " " + purpose))
	return base32.StdEncoding.EncodeToString(sum[:])
}
