package hostfirewall

import "net/netip"

// A packet has the properties that rules commonly match. An address or port with the zero value
// stands for any.
type packet struct {
	bridge              string // the name of the pods' bridge
	in, out             string // interfaces; empty for the host itself
	network             string // ip or ip6
	protocol            string // tcp or udp
	source, destination netip.Addr
	port                int // the destination port
	originalPort        int // the destination port before its translation
	// established is set for a reply, and dnat for a connection whose destination was rewritten.
	established, dnat bool
}

// A flow is a kind of traffic that pods need, as one hook sees it.
type flow struct {
	hook    string // input, forward or output
	traffic string // the description for the user
	packet
}

// ephemeralPort stands for the port of a client, and for the one to which DNS queries are redirected.
const ephemeralPort = 49152

// podPort stands for the ports of probes and webhooks. A firewall that lets the host reach only a
// few well-known ports cuts it off from most pods.
const podPort = 9443

// familyOf returns the nftables family of an address.
func familyOf(addr netip.Addr) string {
	if addr.Is6() {
		return "ip6"
	}
	return "ip"
}

func (n Network) flows() []flow {
	var flows []flow
	for _, subnet := range n.Subnets {
		gateway := subnet.Masked().Addr().Next()
		pod := gateway.Next()
		add := func(hook, traffic string, p packet) {
			p.bridge = n.Bridge
			p.network = familyOf(gateway)
			if p.protocol == "" {
				p.protocol = "tcp"
			}
			flows = append(flows, flow{hook, traffic, p})
		}
		if gateway.Is4() {
			add("input", "connections from pods to the API", packet{in: n.Bridge, source: pod, destination: gateway, port: n.APIPort})
			add("input", "DNS queries of pods", packet{
				in:          n.Bridge,
				protocol:    "udp",
				source:      pod,
				destination: gateway,
				port:        ephemeralPort,
				dnat:        true,
			})
		}
		add("output", "connections from the host to pods", packet{out: n.Bridge, source: gateway, destination: pod, port: podPort})
		add("forward", "connections between pods", packet{in: n.Bridge, out: n.Bridge, source: pod, destination: pod.Next()})
		if n.Uplink != "" {
			const outbound = "connections from pods to other hosts"
			add("forward", outbound, packet{in: n.Bridge, out: n.Uplink, source: pod})
			add("forward", outbound, packet{in: n.Uplink, out: n.Bridge, destination: pod, established: true})
			add("forward", "connections to host ports and Services", packet{in: n.Uplink, out: n.Bridge, destination: pod, dnat: true})
		}
	}
	return flows
}

// rule returns an nftables rule that accepts the flow on the bridge of every Holdfast node on this
// host. The rule does not open pods to other hosts that have a route to them.
func (f flow) rule() string {
	switch {
	case f.in == f.bridge:
		return "iifname hf-* accept"
	case f.established:
		return "oifname hf-* ct state established,related accept"
	case f.dnat:
		return "oifname hf-* ct status dnat accept"
	}
	return "oifname hf-* accept"
}
