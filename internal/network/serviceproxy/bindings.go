package serviceproxy

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"
)

// An occupant is a socket or a nat rule that uses a port of the host, and is not one of this node's Services.
type occupant struct {
	frontend
	// owner describes it for messages.
	owner string
	// socket is whether it is a listening socket rather than a nat rule.
	socket bool
}

// A binding is an [exposure] that is served: the proxy has rules that lead its traffic to target.
type binding struct {
	exposure
	target *servicePort
	// except are the host's addresses on which an occupant or an older Service has the port.
	except []netip.Addr
	// onHost are the target's external endpoints that are pods or the host itself.
	onHost []netip.AddrPort
}

// A conflict is an [exposure] that is not served, with the reason.
type conflict struct {
	service      types.NamespacedName
	loadBalancer bool
	// noAddress is set if the host lacks the address that the Service requests. Otherwise the port is in use.
	noAddress bool
	message   string
}

// bind decides which exposures are served. ports must be sorted by oldestFirst.
//
// A nat rule would silently capture the traffic of whatever else uses the port, the
// host's SSH server for example, so a Service yields to every occupant. If the
// occupant has only an address that clients do not use, as systemd-resolved has
// 127.0.0.53, the Service is served on the other addresses. It also yields to older
// Services, on each address that they are served on.
func bind(ports []*servicePort, host *hostState, network Network) (bindings []binding, conflicts []conflict) {
	occupants := map[frontend][]occupant{}
	for _, o := range host.occupants {
		key := frontend{protocol: o.protocol, port: o.port}
		occupants[key] = append(occupants[key], o)
	}

	bound := map[frontend][]binding{} // by protocol and port
	for _, port := range ports {
		for _, e := range port.exposures {
			key := frontend{protocol: e.protocol, port: e.port}
			isDuplicate := slices.ContainsFunc(bound[key], func(b binding) bool { return b.target == port && b.frontend == e.frontend })
			if isDuplicate {
				continue
			}
			requestsAddress := e.loadBalancer && e.addr.IsValid()
			if requestsAddress && !slices.Contains(host.addresses, e.addr) {
				message := fmt.Sprintf("the requested address %s is not an address of the host", e.addr)
				conflicts = append(conflicts, conflict{service: port.service, loadBalancer: true, noAddress: true, message: message})
				continue
			}
			b := binding{exposure: e, target: port, onHost: endpointsOnHost(port.external, host, network)}
			owner, taken := b.checkServices(bound[key], host)
			if owner == "" {
				owner, b.except = b.checkOccupants(occupants[key], host, network.gateway())
			}
			if owner != "" {
				message := fmt.Sprintf("%s is already used by %s", e.frontend, owner)
				if network.isIPv6() {
					message = "IPv6: " + message
				}
				conflicts = append(conflicts, conflict{service: port.service, loadBalancer: e.loadBalancer, message: message})
				continue
			}
			b.except = append(b.except, taken...)
			bound[key] = append(bound[key], b)
			bindings = append(bindings, b)
		}
	}
	return bindings, conflicts
}

func endpointsOnHost(endpoints []netip.AddrPort, host *hostState, network Network) []netip.AddrPort {
	return slices.DeleteFunc(slices.Clone(endpoints), func(e netip.AddrPort) bool {
		return !network.PodSubnet.Contains(e.Addr()) && !slices.Contains(host.addresses, e.Addr())
	})
}

// checkServices returns the Service that b must yield to, or else the addresses that b must leave
// out. All older bindings have b's protocol and port.
func (b binding) checkServices(older []binding, host *hostState) (owner string, taken []netip.Addr) {
	for _, o := range older {
		name := "Service " + o.target.service.String()
		switch {
		case o.target == b.target:
			// The exposures of one Service port do not conflict.
		case o.addr == b.addr:
			return name, nil
		case !o.addr.IsValid() && slices.Contains(host.addresses, b.addr):
			return name + " on all addresses", nil
		case !b.addr.IsValid() && slices.Contains(host.addresses, o.addr):
			taken = append(taken, o.addr)
			// b yields entirely if older Services have taken all published addresses.
			if slices.Contains(host.published, o.addr) && len(without(host.published, taken)) == 0 {
				return name, nil
			}
		}
	}
	return "", taken
}

func without(addresses, excluded []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addresses), func(a netip.Addr) bool { return slices.Contains(excluded, a) })
}

// checkOccupants returns the owner of an occupant that b must yield to, or else the
// addresses that b must leave out. All occupants have b's protocol and port.
func (b binding) checkOccupants(occupants []occupant, host *hostState, gateway netip.Addr) (owner string, except []netip.Addr) {
	for _, o := range occupants {
		switch {
		case o.socket && slices.Contains(b.target.serving, netip.AddrPortFrom(gateway, o.port)):
			// The socket is the Service's own endpoint, a pod on the host network.
		case b.addr.IsValid():
			coversAddress := !o.addr.IsValid() && slices.Contains(host.addresses, b.addr)
			if o.addr == b.addr || coversAddress {
				return o.owner, nil
			}
		case !o.addr.IsValid() || slices.Contains(host.published, o.addr):
			return o.owner, nil
		case !slices.Contains(except, o.addr):
			except = append(except, o.addr)
		}
	}
	slices.SortFunc(except, netip.Addr.Compare)
	return "", except
}

func (f frontend) String() string {
	place := "the host"
	if f.addr.IsValid() {
		place = f.addr.String()
	}
	return fmt.Sprintf("%s port %d of %s", strings.ToUpper(f.protocol), f.port, place)
}
