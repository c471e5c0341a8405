package podnet

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// ensureRoute restores the route that the kernel creates with the bridge's address. A flush of the
// routing table removes the route and leaves the address.
func ensureRoute(bridge netlink.Link, subnet netip.Prefix) (changed bool, err error) {
	const ipv6Metric = 256 // the kernel's, for the prefix of an address
	route := &netlink.Route{LinkIndex: bridge.Attrs().Index, Dst: ipNet(subnet), Protocol: unix.RTPROT_KERNEL}
	if subnet.Addr().Is6() {
		route.Priority = ipv6Metric
	} else {
		route.Scope = netlink.SCOPE_LINK
		route.Src = gateway(subnet).AsSlice()
	}
	if err := netlink.RouteAdd(route); !errors.Is(err, unix.EEXIST) {
		return err == nil, err
	}
	return false, nil
}

// ensureRouting makes packets for a subnet go to the bridge. A VPN that routes everything by a
// policy rule, as a Tailscale exit node does, would otherwise take the replies to pods.
func ensureRouting(bridge netlink.Link, subnet netip.Prefix) (changed bool, err error) {
	firstPod := gateway(subnet).Next()
	routes, err := netlink.RouteGet(firstPod.AsSlice())
	if err == nil && len(routes) > 0 && routes[0].LinkIndex == bridge.Attrs().Index {
		return false, nil
	}
	rules, err := consistentDump(func() ([]netlink.Rule, error) { return netlink.RuleList(addressFamily(subnet.Addr())) })
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EAFNOSUPPORT) {
		return false, nil // the kernel has no policy routing
	}
	if err != nil {
		return false, err
	}

	// The first rule selects the local table. If the next one leads to the main table, the cause
	// is a route there, which Conflicts reports.
	if len(rules) < 2 || rules[1].Priority == mainRulePriority || isSubnetRule(rules[1], subnet) {
		return false, nil
	}
	if err := removeRule(subnet); err != nil {
		return false, err
	}
	return true, netlink.RuleAdd(subnetRule(subnet))
}

// mainRulePriority is that of the kernel's own rule for the main table.
const mainRulePriority = 32766

// subnetRule returns the policy rule that routes a subnet by the main table. The rule has no priority,
// so the kernel puts it before all rules but the first.
func subnetRule(subnet netip.Prefix) *netlink.Rule {
	rule := netlink.NewRule()
	rule.Family = addressFamily(subnet.Addr())
	rule.Dst = ipNet(subnet)
	rule.Table = unix.RT_TABLE_MAIN
	return rule
}

func isSubnetRule(rule netlink.Rule, subnet netip.Prefix) bool {
	destination, _ := toPrefix(rule.Dst)
	return destination == subnet && rule.Table == unix.RT_TABLE_MAIN
}

func removeRule(subnet netip.Prefix) error {
	err := netlink.RuleDel(subnetRule(subnet))
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EAFNOSUPPORT) {
		return nil
	}
	return err
}

// Conflicts describes the networks of the host that lie within a pod subnet. Either they or some
// pods are unreachable.
func (n Net) Conflicts() ([]string, error) {
	used, err := UsedSubnets(n.Bridge)
	if err != nil {
		return nil, err
	}
	var conflicts []string
	for _, subnet := range n.Subnets() {
		if u, ok := overlapping(subnet, noWiderThan(used, subnet)); ok {
			conflicts = append(conflicts, fmt.Sprintf("the pod subnet %s overlaps %s of %s", subnet, u.Prefix, u.By))
		}
	}
	return conflicts, nil
}

// noWiderThan returns the networks that are no wider than subnet. A wider network is no conflict,
// because the route to the bridge takes precedence over it.
func noWiderThan(used []Used, subnet netip.Prefix) []Used {
	return slices.DeleteFunc(slices.Clone(used), func(u Used) bool { return u.Prefix.Bits() < subnet.Bits() })
}

// allRoutes returns the routes of all tables.
func allRoutes(family int) ([]netlink.Route, error) {
	routes, err := consistentDump(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(family, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	return routes, nil
}

// nextHops returns the indexes of a route's interfaces.
func nextHops(r netlink.Route) []int {
	var indexes []int
	if r.Type == unix.RTN_UNICAST && r.LinkIndex != 0 {
		indexes = append(indexes, r.LinkIndex)
	}
	for _, hop := range r.MultiPath {
		indexes = append(indexes, hop.LinkIndex)
	}
	return indexes
}

func gateway(subnet netip.Prefix) netip.Addr { return subnet.Masked().Addr().Next() }

func addressFamily(addr netip.Addr) int {
	if addr.Is6() {
		return netlink.FAMILY_V6
	}
	return netlink.FAMILY_V4
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}
