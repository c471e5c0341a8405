package serviceproxy

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"
)

// An occupant is a user of a host port other than this node's Services.
type occupant struct {
	frontend
	// owner describes it for messages.
	owner string
	// socket is whether it is a listening socket rather than a nat rule.
	socket bool
}

// A binding is an exposure that is served.
type binding struct {
	exposure
	target *servicePort
	// except are the host's addresses on which an occupant has the port.
	except []netip.Addr
}

// A conflict is an exposure that is not served.
type conflict struct {
	service      types.NamespacedName
	loadBalancer bool
	message      string
}

// bind decides which exposures are served. ports must be sorted by oldestFirst.
//
// A nat rule would silently capture the traffic of whatever else uses the port, the
// host's SSH server for example, so a Service yields to every occupant. If the
// occupant has only an address that clients do not use, as systemd-resolved has
// 127.0.0.53, the Service is served on the other addresses.
func bind(ports []*servicePort, host *hostState, gateway netip.Addr) (bindings []binding, conflicts []conflict) {
	occupants := map[frontend][]occupant{}
	for _, o := range host.occupants {
		key := frontend{protocol: o.protocol, port: o.port}
		occupants[key] = append(occupants[key], o)
	}
	holders := map[frontend]*servicePort{}
	for _, port := range ports {
		for _, e := range port.exposures {
			b := binding{exposure: e, target: port}
			holder := holders[e.frontend]
			if holder == port {
				continue
			}
			var owner string
			if holder != nil {
				owner = "Service " + holder.service.String()
			} else {
				owner, b.except = b.checkOccupants(occupants[frontend{protocol: e.protocol, port: e.port}], host, gateway)
			}
			if owner != "" {
				message := fmt.Sprintf("%s is already used by %s", e.frontend, owner)
				if gateway.Is6() {
					message = "IPv6: " + message
				}
				conflicts = append(conflicts, conflict{port.service, e.loadBalancer, message})
				continue
			}
			holders[e.frontend] = port
			bindings = append(bindings, b)
		}
	}
	return bindings, conflicts
}

// checkOccupants returns the owner of an occupant that b must yield to, or else the
// addresses that b must leave out. All occupants have b's protocol and port.
func (b binding) checkOccupants(occupants []occupant, host *hostState, gateway netip.Addr) (owner string, except []netip.Addr) {
	for _, o := range occupants {
		switch {
		case o.socket && slices.Contains(b.target.serving, netip.AddrPortFrom(gateway, o.port)):
			// The socket is the Service's own endpoint, a pod on the host network.
		case b.addr.IsValid():
			if o.addr == b.addr || !o.addr.IsValid() && slices.Contains(host.addresses, b.addr) {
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
	of := "the host"
	if f.addr.IsValid() {
		of = f.addr.String()
	}
	return fmt.Sprintf("%s port %d of %s", strings.ToUpper(f.protocol), f.port, of)
}
