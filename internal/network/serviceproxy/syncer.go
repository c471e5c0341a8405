package serviceproxy

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/kubernetes/pkg/proxy"

	"github.com/holdfast-dev/holdfast/internal/linux/hostfirewall"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
)

// A syncer is the state of the sync loop.
type syncer struct {
	cfg      Config
	firewall firewall
	tables   iptables.Cache
	host     hostState
	// late has the rules of the late chains that exist, by name. An inspection makes them unknown.
	late map[string][]string
	// inbound has the owner's rules, as of the last inspection.
	inbound hostfirewall.Inbound
	assignment

	services  proxy.ServicePortMap
	endpoints proxy.EndpointsMap
	// sorted has all ports in the order of oldestFirst. Other goroutines read the slice, so it is replaced
	// and never modified.
	sorted []*servicePort
	rules  map[*servicePort]portRules
	udp    udpRoutes // the routes at the last conntrack cleanup
	// inherited are the endpoints of the first sync that are still active. It is nil before that sync.
	inherited sets.Set[netip.Addr]

	// natOccupants are the host ports that the nat rules of other software use, as of the last inspection.
	natOccupants []occupant
	sockets      socketScan
	// lookups has the names of the node's servers that have been resolved.
	lookups map[string]lookup
	// loopbackAllowed is whether route_localnet has been set since the last inspection.
	loopbackAllowed bool
	// bridgeIndex is the interface to which host.bridgeNetfilter applies.
	bridgeIndex int
}

// A socketScan is the last result of socketOccupants.
type socketScan struct {
	at        time.Time // the zero value forces a scan
	occupants []occupant
	owners    map[podnet.Listener]string
}

func newSyncer(cfg Config) *syncer {
	return &syncer{
		cfg: cfg, firewall: firewall{network: cfg.Network}, lookups: map[string]lookup{},
		services: proxy.ServicePortMap{}, endpoints: proxy.EndpointsMap{}, rules: map[*servicePort]portRules{},
	}
}

// inspect reads the firewall, the routes and the addresses, and repairs the route
// and the bridge's settings.
func (s *syncer) inspect(ctx context.Context) error {
	network := s.cfg.Network
	tables, err := network.listTables(ctx, &s.tables)
	if err != nil {
		return err
	}
	if s.firewall.observe(tables) {
		s.cfg.Log.Warn("another process changed the rules of Services; restoring them")
		s.udp = nil // flows that started meanwhile are untranslated
	}

	served := map[frontend]bool{}
	for _, b := range s.bindings {
		served[b.frontend] = true
	}

	s.natOccupants = network.natOccupants(tables["nat"], served)
	s.host.addresses, s.host.published, err = podnet.HostAddresses(network.isIPv6())
	if err != nil {
		return err
	}
	if len(s.host.published) == 0 {
		s.host.published = []netip.Addr{network.gateway()}
	}

	entrances, err := podnet.Entrances(network.isIPv6())
	if err != nil {
		return err
	}
	s.inbound = hostfirewall.NewInbound(tables["filter"], network.Bridge, network.PodSubnet, entrances)
	s.late = map[string][]string{}
	for _, c := range network.lateChains(nil) {
		if slices.Contains(tables["filter"].Chains, c.Name) {
			s.late[c.Name] = unknownRules
		}
	}

	used, err := usedRanges(tables["nat"], network.Bridge)
	if err != nil {
		return err
	}

	overlap := Overlap(network.ServiceRange, used)
	if overlap != nil && s.host.overlap == nil {
		s.cfg.Log.Warn("the Service range overlaps a network of the host; routing only this node's pods", "address", overlap.Prefix, "owner", overlap.By)
	}

	s.host.overlap = overlap
	s.host.liberalConntrack = conntrackIsLiberal()
	s.loopbackAllowed = false
	if err := s.enableBridgeNetfilter(); err != nil {
		return err
	}
	if overlap != nil {
		err = network.removeRoute()
	} else {
		err = network.ensureRoute()
	}
	if err != nil {
		return fmt.Errorf("route to %s: %w", network.ServiceRange, err)
	}
	return nil
}

// enableBridgeNetfilter configures each new bridge once. The kernel reports the
// request as a change, which would lead to another inspection.
func (s *syncer) enableBridgeNetfilter() error {
	bridge, err := netlink.LinkByName(s.cfg.Network.Bridge)
	if err != nil {
		return fmt.Errorf("bridge %s: %w", s.cfg.Network.Bridge, err)
	}
	if index := bridge.Attrs().Index; index != s.bridgeIndex || !s.host.bridgeNetfilter {
		s.bridgeIndex = index
		s.host.bridgeNetfilter = podnet.FilterBridge(s.cfg.Network.Bridge, s.cfg.Network.family()) == nil
	}
	return nil
}

// applyBase applies the rules that do not depend on the API, and retains the rules that
// an earlier run wrote for Services.
func (s *syncer) applyBase(ctx context.Context, dns netip.AddrPort) error {
	desired := ruleset{}
	for _, c := range sharedChains {
		desired[c] = nil
	}
	desired[clusterIPs] = s.cfg.Network.apiRules()
	maps.Copy(desired, s.firewall.applied)
	maps.Copy(desired, s.cfg.Network.baseRules(&s.host, dns))
	return s.firewall.apply(ctx, desired)
}

// update takes the trackers' changes and rebuilds the ports that they affect. It
// reports whether a port has a new exposure, which must not be claimed on the basis
// of an old inspection.
func (s *syncer) update(serviceChanges *proxy.ServiceChangeTracker, endpointChanges *proxy.EndpointsChangeTracker) (exposed bool) {
	updated := s.services.Update(serviceChanges).UpdatedServices
	maps.Copy(updated, s.endpoints.Update(endpointChanges).UpdatedServices)
	if len(updated) == 0 {
		return false
	}

	known := map[frontend]bool{}
	for port := range s.rules {
		if updated.Has(port.service) {
			delete(s.rules, port)
			for _, e := range port.exposures {
				known[e.frontend] = true
			}
		}
	}

	for name, info := range s.services {
		if updated.Has(name.NamespacedName) {
			port := newServicePort(name, info.(*portInfo), s.endpoints[name], s.cfg.NodeName)
			s.rules[port] = s.cfg.Network.portRules(port)
			isNew := func(e exposure) bool { return !known[e.frontend] }
			if slices.ContainsFunc(port.exposures, isNew) {
				exposed = true
			}
		}
	}

	s.sorted = slices.SortedFunc(maps.Keys(s.rules), oldestFirst)
	if exposed {
		s.sockets.at = time.Time{}
	}
	return exposed
}

// nextSocketScan returns a channel that fires when the host's sockets must be scanned again. It returns nil
// while no Service has a port of the host.
func (s *syncer) nextSocketScan() <-chan time.Time {
	if len(s.bindings)+len(s.conflicts) == 0 {
		return nil
	}
	return time.After(socketScanInterval - time.Since(s.sockets.at))
}

// apply writes the chains that differ from the desired ones.
func (s *syncer) apply(ctx context.Context, dns netip.AddrPort) (err error) {
	network := s.cfg.Network
	if time.Since(s.sockets.at) >= socketScanInterval {
		s.sockets.occupants, s.sockets.owners, err = network.socketOccupants(s.sorted, s.sockets.owners)
		if err != nil {
			return err
		}
		s.sockets.at = time.Now()
	}

	s.host.occupants = slices.Concat(s.sockets.occupants, s.natOccupants)
	s.resolveServers(ctx)
	s.assign()
	if err := s.applyLateChains(ctx); err != nil {
		return err
	}
	desired := network.serviceRules(s.sorted, s.rules, s.bindings)
	maps.Copy(desired, network.baseRules(&s.host, dns))
	if err := s.firewall.apply(ctx, desired); err != nil {
		return err
	}
	if len(s.bindings) > 0 && !s.loopbackAllowed && !network.isIPv6() {
		if err := network.allowLoopback(); err != nil {
			return err
		}
		s.loopbackAllowed = true
	}
	return nil
}

// assign decides which exposures are served. No pod can get a port between that decision and its record.
func (s *syncer) assign() {
	s.cfg.Ports.Update(func(holds []portregistry.Hold) []portregistry.Hold {
		s.assignment, holds = bind(s.sorted, &s.host, s.cfg.Network, holds, s.limitOf)
		return holds
	})
}

// deletePendingConnections deletes the unanswered connections to the inherited endpoints that have been
// removed. After a reboot, the endpoints of the first sync are dead, and their addresses are about to belong to
// other pods.
func (s *syncer) deletePendingConnections() error {
	if s.inherited != nil && s.inherited.Len() == 0 {
		return nil
	}
	active := sets.New[netip.Addr]()
	for _, port := range s.sorted {
		active.Insert(port.active...)
	}

	if s.inherited == nil {
		s.inherited = active
	}
	gone := s.inherited.Difference(active).UnsortedList()
	if len(gone) == 0 {
		return nil
	}
	if err := s.cfg.Network.deleteFlows(pendingConnections(gone)); err != nil {
		return fmt.Errorf("delete pending connections: %w", err)
	}
	s.inherited.Delete(gone...)
	return nil
}

// deleteStaleFlows scans the conntrack table, but only if a UDP route changed.
func (s *syncer) deleteStaleFlows(dns netip.AddrPort) error {
	current := s.cfg.Network.udpRoutes(s.sorted, s.bindings, dns)
	if current.equal(s.udp) {
		return nil
	}
	if err := s.cfg.Network.deleteFlows(staleFlows{s.cfg.Network, s.udp, current, s.host.addresses}); err != nil {
		return fmt.Errorf("delete stale conntrack entries: %w", err)
	}
	s.udp = current
	return nil
}

func (s *syncer) outcome() outcome {
	o := outcome{addresses: s.host.published, conflicts: s.conflicts, balanced: map[types.NamespacedName][]netip.Addr{}}
	for _, port := range s.sorted {
		if port.hostBalanced {
			o.balanced[port.service] = nil
		}
	}

	excepted := map[types.NamespacedName][]netip.Addr{}
	for _, b := range s.bindings {
		name := b.target.service
		switch {
		case !b.loadBalancer:
			// The binding does not appear in the status.
		case !b.addr.IsValid():
			excepted[name] = append(excepted[name], b.except...)
			o.balanced[name] = without(s.host.published, excepted[name])
		case !slices.Contains(o.balanced[name], b.addr):
			o.balanced[name] = append(o.balanced[name], b.addr)
		}
	}

	for _, c := range s.conflicts {
		if c.loadBalancer {
			o.balanced[c.service] = nil
		}
	}
	for _, c := range s.withheld {
		if c.loadBalancer {
			o.balanced[c.target.service] = nil
		}
	}
	return o
}
