package serviceproxy

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
)

// An occupant is a socket or a nat rule that uses a port of the host, and is not one of this node's Services.
type occupant struct {
	frontend
	// owner describes it for messages.
	owner string
	// socket is whether it is a listening socket rather than a nat rule.
	socket bool
	// takesPrecedence is set for the rule of a pod or of another node. Those decide by rules of their own, so a
	// Service yields to them even if it holds the port.
	takesPrecedence bool
}

// A binding is an [exposure] that is served: the proxy has rules that lead its traffic to target.
type binding struct {
	exposure
	target *servicePort
	// except are the host's addresses on which an occupant or another Service has the port.
	except []netip.Addr
	// onHost are the target's external endpoints that are pods or the host itself.
	onHost []netip.AddrPort
	limit  limit
}

// A conflict is an [exposure] that is not served, with the reason.
type conflict struct {
	service      types.NamespacedName
	loadBalancer bool
	// noAddress is set if the host lacks the address that the Service requests. Otherwise the port is in use.
	noAddress bool
	// withService is set if another Service has the port.
	withService bool
	// reserved is set if a server in the node's settings has the port.
	reserved bool
	message  string
}

// An assignment is the result of bind.
type assignment struct {
	bindings  []binding
	conflicts []conflict
	// shadowed are the served exposures whose port other software has begun to use. That software gets no traffic.
	shadowed []conflict
	// withheld are the exposures that do not meet their conditions.
	withheld []candidate
}

// bind decides which exposures are served, and returns the next holds of the port registry. ports must be
// sorted by oldestFirst. An exposure that its limit withholds takes no part.
//
// A port stays with its holder. A free port goes to the oldest Service, unless an occupant has it: a nat rule
// would silently capture the occupant's traffic, that of the host's SSH server for example. If the occupant has
// only an address that clients do not use, as systemd-resolved has 127.0.0.53, the Service is served on the
// other addresses. A Service on all addresses leaves a further address of the host to a Service that requests it.
func bind(ports []*servicePort, host *hostState, network Network, holds []portregistry.Hold, limitOf func(*servicePort, exposure) limit) (assignment, []portregistry.Hold) {
	b := binder{
		host: host, network: network, holds: holds, index: portregistry.NewIndex(holds),
		hasCandidate: map[int]bool{}, bound: map[frontend]int{},
	}
	var candidates []candidate
	for _, c := range network.candidates(ports, holds, b.index) {
		c.limit = limitOf(c.target, c.exposure)
		if c.limit.setting != "" {
			b.conflicts = append(b.conflicts, b.reservedConflict(c))
		} else if c.limit.withheld {
			b.withheld = append(b.withheld, c)
		}
		if c.limit.withheld {
			continue
		}
		candidates = append(candidates, c)
		b.hasCandidate[c.rank] = true
	}

	var granted []candidate
	for _, c := range candidates {
		lender := b.lender(c)
		isNext, borrows := b.bind(c, lender)
		isOfHost := !c.addr.IsValid() || slices.Contains(host.addresses, c.addr)
		switch {
		case isNext && lender >= 0:
			// The hold goes ahead of the lender's, which covers the same address.
			c.rank, c.hold.Borrowed = 0, borrows || c.hold.Borrowed
			granted = slices.Insert(granted, 0, c)
		case c.held:
			granted = append(granted, c)
		case isNext && isOfHost:
			c.hold.Borrowed = borrows
			granted = append(granted, c)
		}
	}
	return b.assignment, network.nextHolds(holds, granted)
}

// A binder is the state of one call of bind. Its maps keep the work linear, because a Service has an exposure for
// each pair of port and external IP.
type binder struct {
	assignment
	host    *hostState
	network Network
	holds   []portregistry.Hold
	index   portregistry.Index
	// hasCandidate is set for the position of each hold whose Service is among the candidates.
	hasCandidate map[int]bool
	// bound has the position of each frontend in bindings.
	bound map[frontend]int
}

// lender returns the position of another Service's binding on all addresses that can do without the address of a
// candidate, or -1.
func (b *binder) lender(c candidate) int {
	i, isBound := b.bound[frontend{protocol: c.protocol, port: c.port}]
	if !isBound || b.bindings[i].target == c.target || !b.isFurther(c.addr) {
		return -1
	}
	if left := without(b.host.published, b.bindings[i].except); slices.Equal(left, []netip.Addr{c.addr}) {
		return -1
	}
	return i
}

// isFurther reports whether the host has an address, and the Node's status does not.
func (b *binder) isFurther(addr netip.Addr) bool {
	return slices.Contains(b.host.addresses, addr) && slices.Index(b.host.published, addr) != 0 && addr != b.network.gateway()
}

// bind adds a binding or a conflict for a candidate, given the result of [binder.lender]. isNext is whether no Service
// or pod stands in its way, and borrows whether software that the node does not manage had the port first.
func (b *binder) bind(c candidate, lender int) (isNext, borrows bool) {
	if requestsAddress := c.loadBalancer && c.addr.IsValid(); requestsAddress && !slices.Contains(b.host.addresses, c.addr) {
		message := fmt.Sprintf("the requested address %s is not an address of the host", c.addr)
		b.conflicts = append(b.conflicts, conflict{service: c.target.service, loadBalancer: true, noAddress: true, message: message})
		return false, false
	}

	holders, hostNetwork := b.rivals(c)
	var foreign []occupant
	for _, o := range b.host.occupants {
		switch {
		case o.protocol != c.protocol || o.port != c.port:
		case o.takesPrecedence:
			holders = append(holders, o)
		default:
			foreign = append(foreign, o)
		}
	}

	next := binding{exposure: c.exposure, target: c.target, onHost: endpointsOnHost(c.target.external, b.host, b.network), limit: c.limit}
	earlier := slices.DeleteFunc(b.overlapping(c.frontend), func(o binding) bool { return lender >= 0 && !o.addr.IsValid() })
	service, ofServices := next.checkServices(earlier, b.host)
	holder, ofHolders := next.checkOccupants(holders, b.host, b.network.gateway())
	software, ofSoftware := next.checkOccupants(foreign, b.host, b.network.gateway())
	switch {
	case service != "" || holder != "":
		found := b.conflict(c, "is already used by "+cmp.Or(service, holder))
		found.withService = service != ""
		b.conflicts = append(b.conflicts, found)
		return false, false
	case software != "" && !c.isFirm():
		b.conflicts = append(b.conflicts, b.conflict(c, "is already used by "+software))
		return true, true
	case software != "":
		b.shadowed = append(b.shadowed, b.conflict(c, "stays with the Service, so no traffic reaches "+software))
	}

	if lender >= 0 {
		b.bindings[lender].except = append(b.bindings[lender].except, c.addr)
	}
	next.except = slices.Concat(ofServices, ofHolders, ofSoftware)
	slices.SortFunc(next.except, netip.Addr.Compare)
	next.except = slices.Compact(next.except)
	b.bound[c.frontend] = len(b.bindings)
	b.bindings = append(b.bindings, next)
	return true, hostNetwork
}

// overlapping returns, in order, the earlier bindings that may have traffic in common with a frontend.
func (b *binder) overlapping(f frontend) []binding {
	others := []netip.Addr{{}}
	if !f.addr.IsValid() {
		others = b.host.addresses
	}
	var positions []int
	for _, addr := range slices.Concat(others, []netip.Addr{f.addr}) {
		if i, isBound := b.bound[frontend{f.protocol, addr, f.port}]; isBound {
			positions = append(positions, i)
		}
	}
	slices.Sort(positions)

	var found []binding
	for _, i := range positions {
		found = append(found, b.bindings[i])
	}
	return found
}

// conflict returns a conflict whose message is the candidate's port, followed by predicate.
func (b *binder) conflict(c candidate, predicate string) conflict {
	message := c.String() + " " + predicate
	if b.network.isIPv6() {
		message = "IPv6: " + message
	}
	return conflict{service: c.target.service, loadBalancer: c.loadBalancer, message: message}
}

func endpointsOnHost(endpoints []netip.AddrPort, host *hostState, network Network) []netip.AddrPort {
	return slices.DeleteFunc(slices.Clone(endpoints), func(e netip.AddrPort) bool {
		return !network.PodSubnet.Contains(e.Addr()) && !slices.Contains(host.addresses, e.Addr())
	})
}

// checkServices returns the Service that b must yield to, or else the addresses that b must leave
// out. All earlier bindings have b's protocol and port.
func (b binding) checkServices(earlier []binding, host *hostState) (owner string, taken []netip.Addr) {
	for _, o := range earlier {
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
			// b yields entirely if other Services have taken all published addresses.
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

// checkOccupants returns the owner of an occupant whose clients b would take, and the
// addresses that b can leave out. All occupants have b's protocol and port.
func (b binding) checkOccupants(occupants []occupant, host *hostState, gateway netip.Addr) (owner string, except []netip.Addr) {
	for _, o := range occupants {
		switch {
		case o.socket && slices.Contains(b.target.serving, netip.AddrPortFrom(gateway, o.port)):
			// The socket is the Service's own endpoint, a pod on the host network.
		case b.addr.IsValid():
			coversAddress := !o.addr.IsValid() && slices.Contains(host.addresses, b.addr)
			if o.addr == b.addr || coversAddress {
				owner = cmp.Or(owner, o.owner)
			}
		case !o.addr.IsValid() || slices.Contains(host.published, o.addr):
			owner = cmp.Or(owner, o.owner)
		default:
			except = append(except, o.addr)
		}
	}
	return owner, except
}

func (f frontend) String() string {
	place := "the host"
	if f.addr.IsValid() {
		place = f.addr.String()
	}
	return fmt.Sprintf("%s port %d of %s", strings.ToUpper(f.protocol), f.port, place)
}
