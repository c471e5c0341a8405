package serviceproxy

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
)

// hostState is what the rules depend on besides Services.
type hostState struct {
	// addresses are the host's addresses of the proxy's family. published are the addresses in the
	// status of LoadBalancer Services.
	addresses, published []netip.Addr
	// overlap is another user of the Service range, or nil.
	overlap *podnet.Used
	// bridgeNetfilter is whether packets between pods pass through iptables.
	bridgeNetfilter bool
	// liberalConntrack is whether the host has nf_conntrack_tcp_be_liberal set.
	liberalConntrack bool
	// occupants are the sockets and nat rules of other software that use ports of the host.
	occupants []occupant
}

// natOccupants returns the ports that other nat rules translate: the ports of hostPort
// pods, Docker, kube-proxy and other instances. served are the frontends that this instance
// serves. If two instances claimed a frontend at once, the instance with the lower ID wins.
func (n Network) natOccupants(nat iptables.Table, served map[frontend]bool) []occupant {
	var occupants []occupant
	for _, rule := range nat.Rules {
		f, hasPort := frontendOf(rule)
		if !hasPort || strings.HasPrefix(rule.Chain, n.chainPrefix()) {
			continue
		}
		o := occupant{frontend: f}
		rest, isInstance := strings.CutPrefix(rule.Chain, instancePrefix)
		id, name, _ := strings.Cut(rest, "-S-")
		target := rule.Value("-j")
		switch {
		case isInstance:
			claimsNoHostPort := target == "RETURN" || name == clusterIPs.name
			hasLostToUs := n.ID < id && served[o.frontend]
			if claimsNoHostPort || hasLostToUs {
				continue
			}
			o.owner = "another Holdfast node on this host (" + id + ")"
			o.takesPrecedence = true
		case rule.Chain == "KUBE-NODEPORTS":
			o.owner = "a NodePort of another cluster on this host"
		case target != "DNAT":
			continue
		case strings.HasPrefix(rule.Chain, "CNI-DN-"):
			o.owner = "the hostPort of a pod"
			o.takesPrecedence = true
		default:
			o.owner = "a rule in chain " + rule.Chain + " of the nat table"
		}
		occupants = append(occupants, o)
	}
	return occupants
}

// frontendOf returns the destination that a listed rule matches, if the rule has a single port.
func frontendOf(rule iptables.Rule) (f frontend, hasPort bool) {
	port, err := strconv.ParseUint(rule.Value("--dport"), 10, 16)
	f = frontend{protocol: rule.Value("-p"), port: uint16(port)}
	if destination, err := netip.ParsePrefix(rule.Value("-d")); err == nil && destination.IsSingleIP() {
		f.addr = destination.Addr()
	}
	return f, err == nil
}

// LoopbackPorts returns the TCP ports of 127.0.0.1 that nat rules take from a listener, or will take once their
// Service has an endpoint. It needs root.
func LoopbackPorts(ctx context.Context) (map[uint16]bool, error) {
	nat, err := iptables.List(ctx, "nat")
	if err != nil {
		return nil, err
	}
	ports := map[uint16]bool{}
	for _, o := range (Network{}).natOccupants(nat, nil) {
		if o.protocol == "tcp" && (!o.addr.IsValid() || o.addr.IsLoopback()) {
			ports[o.port] = true
		}
	}
	return ports, nil
}

// socketOccupants returns the listening sockets on the ports that Services expose.
// owners caches the names of their processes, which take a scan of /proc to find.
func (n Network) socketOccupants(ports []*servicePort, owners map[podnet.Listener]string) ([]occupant, map[podnet.Listener]string, error) {
	exposed := map[frontend]bool{}
	var protocols []string
	for _, port := range ports {
		for _, e := range port.exposures {
			exposed[frontend{protocol: e.protocol, port: e.port}] = true
			if !slices.Contains(protocols, e.protocol) {
				protocols = append(protocols, e.protocol)
			}
		}
	}

	var occupants []occupant
	current := map[podnet.Listener]string{}
	for _, protocol := range protocols {
		listeners, err := podnet.Listeners(protocol, n.isIPv6())
		if err != nil {
			return nil, owners, fmt.Errorf("list the host's sockets: %w", err)
		}
		for _, l := range listeners {
			if !exposed[frontend{protocol: protocol, port: uint16(l.Port)}] {
				continue
			}
			current[l] = owners[l]
			if current[l] == "" {
				current[l] = l.Process()
			}
			f := frontend{protocol: protocol, addr: l.Addr, port: uint16(l.Port)}
			occupants = append(occupants, occupant{frontend: f, owner: current[l], socket: true})
		}
	}
	return occupants, current, nil
}
