// Package podnet creates and removes the host side of one instance's pod network, for IPv4 and
// optionally IPv6: a bridge with the gateway address, five firewall chains, IP
// forwarding, and a routing rule if a VPN makes one necessary. It also audits the rules of host
// ports, and reports the host's subnets, addresses, MTU and listening sockets.
//
// It uses netlink and the iptables command. Marker files in SharedDir record whether forwarding was
// disabled and whether the host port chains were absent before the first instance started. Like the
// settings they describe, they are shared by all instances and last until the next boot.
//
// Ensure and Remove are idempotent, also after a crash in either or a reboot. Calls for one
// instance must not overlap; calls for different instances may.
package podnet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// A Net is the pod network of one instance. An instance is one of the Holdfast nodes on a host.
type Net struct {
	// ID identifies the instance in chain names: 1 to 12 letters, digits and dashes.
	ID string
	// Bridge is the interface name, at most 15 bytes.
	Bridge string
	// Subnet is the pods' IPv4 subnet. Its first address is the gateway.
	Subnet netip.Prefix
	// SubnetIPv6 is the pods' IPv6 subnet, or the zero value for none.
	SubnetIPv6 netip.Prefix
	// AgentPorts are the TCP ports on the gateway address that pods can reach despite a host
	// firewall. Remove ignores them.
	AgentPorts []int
	// Access limits the connections of other hosts to the subnets. Remove ignores it.
	Access Access
	// SharedDir is the directory of the marker files, below /run. Default /run/holdfast.
	SharedDir string
	// Tables, if set, spares repeated calls of Ensure and AuditHostPorts their listings.
	Tables *iptables.Cache
}

// Access says which other hosts may connect to the addresses of pods and of the bridge, given a
// route. It does not affect host ports and Services. The zero value admits none.
type Access struct {
	Allowed []netip.Prefix
}

// AllowedIn returns the allowed networks of one family.
func (a Access) AllowedIn(family iptables.Family) []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(a.Allowed), func(p netip.Prefix) bool { return iptables.FamilyOf(p.Addr()) != family })
}

// Gateway returns the node's address on the bridge: the first of the subnet, which host-local IPAM
// reserves.
func (n Net) Gateway() netip.Addr { return gateway(n.Subnet) }

// Subnets returns the IPv4 subnet, followed by the IPv6 subnet if there is one.
func (n Net) Subnets() []netip.Prefix {
	if n.SubnetIPv6.IsValid() {
		return []netip.Prefix{n.Subnet.Masked(), n.SubnetIPv6.Masked()}
	}
	return []netip.Prefix{n.Subnet.Masked()}
}

var validID = regexp.MustCompile(`^[A-Za-z0-9-]{1,12}$`)

func (n Net) validate() error {
	var errs []error
	if !validID.MatchString(n.ID) {
		errs = append(errs, fmt.Errorf("instance ID %q is not 1 to 12 letters, digits and dashes", n.ID))
	}
	if n.Bridge == "" || len(n.Bridge) >= unix.IFNAMSIZ {
		errs = append(errs, fmt.Errorf("bridge name %q is not 1 to %d bytes", n.Bridge, unix.IFNAMSIZ-1))
	}
	if !n.Subnet.Addr().Is4() || n.Subnet.Bits() > 29 {
		errs = append(errs, fmt.Errorf("subnet %s is not an IPv4 subnet of at least 8 addresses", n.Subnet))
	}
	return errors.Join(errs...)
}

// Ensure creates or repairs the network and reports whether it changed anything.
func (n Net) Ensure(ctx context.Context) (changed bool, err error) {
	if err := n.validate(); err != nil {
		return false, fmt.Errorf("pod network: %w", err)
	}
	bridgeChanged, err := n.ensureBridge()
	if err != nil {
		return false, fmt.Errorf("bridge %s: %w", n.Bridge, err)
	}

	forwardingChanged, err := n.ensureForwarding()
	if err != nil {
		return bridgeChanged, fmt.Errorf("enable IP forwarding: %w", err)
	}
	changed = bridgeChanged || forwardingChanged
	if n.SubnetIPv6.IsValid() {
		ipv6Changed, err := n.ensureIPv6Forwarding()
		changed = changed || ipv6Changed
		if err != nil {
			return changed, fmt.Errorf("enable IPv6 forwarding: %w", err)
		}
	}

	for _, subnet := range n.Subnets() {
		firewallChanged, err := n.ensureFirewall(ctx, subnet)
		changed = changed || firewallChanged
		if err != nil {
			return changed, fmt.Errorf("firewall: %w", err)
		}
	}
	return changed, nil
}

// Remove undoes Ensure. It continues after an error and returns all errors. notes explain what was
// deliberately left in place.
func (n Net) Remove(ctx context.Context) (notes []string, err error) {
	if err := n.validate(); err != nil {
		return nil, fmt.Errorf("pod network: %w", err)
	}
	var errs []error
	if err := removeBridge(n.Bridge); err != nil {
		errs = append(errs, fmt.Errorf("remove bridge %s: %w", n.Bridge, err))
	}

	for _, subnet := range n.Subnets() {
		if err := removeRule(subnet); err != nil {
			errs = append(errs, fmt.Errorf("remove the routing rule for %s: %w", subnet, err))
		}
	}
	if n.SubnetIPv6.IsValid() {
		note, err := n.RemoveIPv6(ctx)
		errs = append(errs, err)
		if note != "" {
			notes = append(notes, note)
		}
	}

	otherInstances, err := n.removeFirewall(ctx, n.Subnet)
	if err != nil {
		errs = append(errs, fmt.Errorf("remove firewall chains: %w", err))
		return notes, errors.Join(errs...)
	}
	if otherInstances {
		return append(notes, "IP forwarding stays on: another Holdfast instance uses it"), errors.Join(errs...)
	}

	note, err := n.restoreForwarding(ctx)
	if err != nil {
		errs = append(errs, fmt.Errorf("restore IP forwarding: %w", err))
	}
	if note != "" {
		notes = append(notes, note)
	}
	return notes, errors.Join(errs...)
}

// RemoveIPv6 removes the IPv6 chains and restores IPv6 forwarding, for a network that no longer
// needs them. note explains what was deliberately left in place.
func (n Net) RemoveIPv6(ctx context.Context) (note string, err error) {
	if !HasIPv6() {
		return "", nil // the host has been booted without IPv6
	}
	otherInstances, err := n.removeFirewall(ctx, n.SubnetIPv6)
	if err == nil && !otherInstances {
		note, err = n.restoreIPv6Forwarding(ctx)
	}
	if err != nil {
		return note, fmt.Errorf("remove the IPv6 pod network: %w", err)
	}
	return note, nil
}

// ensureBridge creates the bridge before the first pod does, because the API server listens on its
// address. The CNI bridge plugin adopts it.
func (n Net) ensureBridge() (changed bool, err error) {
	link, err := netlink.LinkByName(n.Bridge)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		attrs := netlink.NewLinkAttrs()
		attrs.Name = n.Bridge
		if err := netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs}); err != nil {
			return false, err
		}
		changed = true
		link, err = netlink.LinkByName(n.Bridge)
	}
	if err != nil {
		return changed, err
	}

	if link.Type() != "bridge" {
		return false, fmt.Errorf("an interface with this name exists and has type %s", link.Type())
	}
	if changed {
		// Unless its MAC address is set, a bridge uses the lowest of its ports'. That would change
		// as pods start and stop, while other pods have it cached.
		if err := netlink.LinkSetHardwareAddr(link, link.Attrs().HardwareAddr); err != nil {
			return true, fmt.Errorf("set the MAC address: %w", err)
		}
	}

	addressed, err := n.ensureAddresses(link)
	changed = changed || addressed
	if err != nil {
		return changed, err
	}
	if link.Attrs().Flags&net.FlagUp == 0 {
		changed = true
		if err := netlink.LinkSetUp(link); err != nil {
			return true, err
		}
	}

	for _, subnet := range n.Subnets() {
		restored, err := ensureRoute(link, subnet)
		changed = changed || restored
		if err != nil {
			return changed, fmt.Errorf("add the route to %s: %w", subnet, err)
		}
		routed, err := ensureRouting(link, subnet)
		changed = changed || routed
		if err != nil {
			return changed, fmt.Errorf("add a routing rule for %s: %w", subnet, err)
		}
	}
	return changed, nil
}

// ensureAddresses assigns the gateway addresses and removes those of earlier subnets: the CNI
// plugin rejects a bridge that has several of one family.
func (n Net) ensureAddresses(link netlink.Link) (changed bool, err error) {
	var missing []netip.Prefix
	for _, subnet := range n.Subnets() {
		missing = append(missing, netip.PrefixFrom(gateway(subnet), subnet.Bits()))
	}
	have, err := addresses(link, netlink.FAMILY_ALL)
	if err != nil {
		return false, err
	}

	for _, a := range have {
		if i := slices.IndexFunc(missing, func(p netip.Prefix) bool { return p.String() == a.IPNet.String() }); i >= 0 {
			missing = slices.Delete(missing, i, i+1)
			continue
		}
		if a.IP.IsLinkLocalUnicast() {
			continue
		}
		changed = true
		earlier, _ := toPrefix(a.IPNet)
		// The address is removed last. After a failure, the next attempt needs it to find the routing rule.
		if err := removeRule(earlier); err != nil {
			return true, fmt.Errorf("remove the routing rule for %s: %w", earlier, err)
		}
		if err := netlink.AddrDel(link, &a); err != nil {
			return true, fmt.Errorf("remove address %s: %w", a.IPNet, err)
		}
	}

	for _, p := range missing {
		addr := &netlink.Addr{IPNet: ipNet(p)}
		if p.Addr().Is6() {
			addr.Flags = unix.IFA_F_NODAD // usable at once, also on a bridge without ports
			// IPv6 is enabled last, so that the bridge never accepts a router advertisement from a pod.
			for _, name := range []string{"accept_ra", "accept_dad", "disable_ipv6"} {
				if err := writeIPv6Conf(n.Bridge, name, "0"); err != nil {
					return changed, err
				}
			}
		}
		if err := netlink.AddrAdd(link, addr); err != nil {
			return changed, fmt.Errorf("add address %s: %w", p, err)
		}
		changed = true
	}
	return changed, nil
}

func removeBridge(name string) error {
	link, err := netlink.LinkByName(name)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil
	}
	if err != nil {
		return err
	}
	if link.Type() != "bridge" {
		return nil // Ensure rejected this interface, so it belongs to another owner
	}

	ports, err := interfaces()
	if err != nil {
		return err
	}
	for _, p := range ports {
		if p.Attrs().MasterIndex != link.Attrs().Index || p.Type() != "veth" {
			continue
		}
		// The kernel is slow to remove the veth of a killed pod.
		if err := netlink.LinkDel(p); err != nil && !errors.As(err, new(netlink.LinkNotFoundError)) && !errors.Is(err, unix.ENODEV) {
			return fmt.Errorf("remove %s: %w", p.Attrs().Name, err)
		}
	}
	return netlink.LinkDel(link)
}
