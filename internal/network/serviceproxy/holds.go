package serviceproxy

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
)

// A candidate is an exposure of a Service, with its standing in the port registry.
type candidate struct {
	exposure
	target *servicePort
	limit  limit
	// hold is the hold that the Service has if held is set, and otherwise the one that it would get.
	hold portregistry.Hold
	held bool
	// rank is the index of the hold in the registry. Without a hold, it is the number of holds.
	rank int
}

// candidates returns the exposures of ports in the order in which they get their ports: the holders first, and
// then the others in the order of ports.
func (n Network) candidates(ports []*servicePort, holds []portregistry.Hold, index portregistry.Index) []candidate {
	var all []candidate
	for _, port := range ports {
		seen := map[frontend]bool{}
		for _, e := range port.exposures {
			if seen[e.frontend] {
				continue
			}
			seen[e.frontend] = true

			request := n.request(port, e)
			c := candidate{exposure: e, target: port, rank: len(holds)}
			for _, rank := range index.At(request.Port) {
				if holds[rank].Grants(request) {
					c.hold, c.held, c.rank = holds[rank], true, rank
					break
				}
			}
			c.hold.Request = request
			all = append(all, c)
		}
	}
	slices.SortStableFunc(all, func(a, b candidate) int { return cmp.Compare(a.rank, b.rank) })
	return all
}

func (n Network) request(port *servicePort, e exposure) hostport.Request {
	return hostport.Request{
		Port:   hostport.Port{Protocol: v1.Protocol(strings.ToUpper(e.protocol)), Number: int32(e.port), Addr: cmp.Or(e.addr, n.wildcard())},
		Owner:  health.Object{Kind: "Service", Namespace: port.service.Namespace, Name: port.service.Name},
		Labels: port.selector,
	}
}

func (n Network) requests(ports []*servicePort) []hostport.Request {
	var all []hostport.Request
	for _, port := range ports {
		for _, e := range port.exposures {
			all = append(all, n.request(port, e))
		}
	}
	return all
}

func (n Network) wildcard() netip.Addr {
	if n.isIPv6() {
		return netip.IPv6Unspecified()
	}
	return netip.IPv4Unspecified()
}

// isFirm reports whether a candidate retains its port if other software of the host starts to use the port.
func (c candidate) isFirm() bool { return c.held && !c.hold.Borrowed }

// rivals returns the holders of a candidate's port that bind does not see as candidates: workloads, and Services
// that an application is about to create again. hostNetwork is whether a pod on the host network is among them.
// Such a pod is no occupant, because it has the port only while it listens.
func (b *binder) rivals(c candidate) (occupants []occupant, hostNetwork bool) {
	if c.held {
		return nil, false
	}
	for _, i := range b.index.At(c.hold.Port) {
		h := b.holds[i]
		if !h.Overlaps(c.hold.Port) || h.HasSameBackends(c.hold.Request) || (c.hold.MayShare(h.Request) && b.isFurther(c.addr)) {
			continue
		}
		isAwaited := h.Application != "" && !b.hasCandidate[i]
		switch {
		case h.HostNetwork:
			hostNetwork = true
		case !h.IsService(), isAwaited:
			o := occupant{frontend: frontend{protocol: c.protocol, port: c.port}, owner: h.Owner.String()}
			if !h.IsWildcard() {
				o.addr = h.Addr
			}
			occupants = append(occupants, o)
		}
	}
	return occupants, hostNetwork
}

// nextHolds returns holds with those of the Services in n's family replaced by the holds of granted. A Service
// that no longer has an exposure retains its hold only while its application requests the port.
func (n Network) nextHolds(holds []portregistry.Hold, granted []candidate) []portregistry.Hold {
	byRank := map[int][]portregistry.Hold{}
	for _, c := range granted {
		byRank[c.rank] = append(byRank[c.rank], c.hold)
	}

	var next []portregistry.Hold
	for i, h := range holds {
		isOwn := h.IsService() && h.Addr.Is6() == n.isIPv6()
		replaces := func(c candidate) bool { return h.Concerns(c.hold.Request) }
		if !isOwn || (h.Application != "" && !slices.ContainsFunc(granted, replaces)) {
			next = append(next, h)
		}
		next = append(next, byRank[i]...)
	}
	return append(next, byRank[len(holds)]...)
}
