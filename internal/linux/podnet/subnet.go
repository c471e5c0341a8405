package podnet

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// ErrNoSubnet is returned by FreeSubnet when every candidate is in use.
var ErrNoSubnet = errors.New("every candidate for the pod subnet overlaps a route or an address of this host: set podCIDR to a free one")

// A Used is a network in use. By describes the user, such as "interface eth0".
type Used struct {
	Prefix netip.Prefix
	By     string
}

// FreeSubnet returns the first candidate /24 that overlaps none of used. The candidates avoid the
// defaults of other software: 10.42 (k3s), 10.88 (Podman), 10.244 (flannel), and 172.17 upwards
// (Docker).
func FreeSubnet(used []Used) (netip.Prefix, error) {
	for candidate := range candidates() {
		if _, overlaps := overlapping(candidate, used); !overlaps {
			return candidate, nil
		}
	}
	return netip.Prefix{}, ErrNoSubnet
}

func overlapping(p netip.Prefix, used []Used) (Used, bool) {
	i := slices.IndexFunc(used, func(u Used) bool { return u.Prefix.Overlaps(p) })
	if i < 0 {
		return Used{}, false
	}
	return used[i], true
}

// CheckSubnet returns an error if p cannot be the pod subnet of any node.
func CheckSubnet(p netip.Prefix) error {
	addr := p.Addr()
	switch {
	case !p.IsValid() || !addr.Is4():
		return errors.New("not an IPv4 subnet such as 10.77.0.0/24")
	case p.Masked() != p:
		return fmt.Errorf("host bits are set: write %s", p.Masked())
	case p.Bits() > 29:
		return errors.New("too small: the longest prefix is /29, for five pods")
	case p.Bits() < 8 || addr.IsLoopback() || addr.IsMulticast() || addr.IsLinkLocalUnicast() || addr.IsUnspecified():
		return errors.New("pods cannot use these addresses: choose from 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16 or 100.64.0.0/10")
	}
	return nil
}

// CheckIPv6 returns an error if p cannot be the IPv6 pod subnet or Service range of any node.
func CheckIPv6(p netip.Prefix) error {
	switch addr := p.Addr(); {
	case !addr.Is6() || addr.Is4In6() || !addr.IsGlobalUnicast():
		return errors.New("not a unicast IPv6 network: choose one within fd00::/8")
	case p.Masked() != p:
		return fmt.Errorf("host bits are set: write %s", p.Masked())
	case p.Bits() < 64 || p.Bits() > 120:
		return errors.New("the prefix length must be between 64 and 120")
	}
	return nil
}

// SupportsIPv6 returns an error if the host cannot have an IPv6 pod network.
func SupportsIPv6(ctx context.Context) error {
	if !HasIPv6() {
		return errors.New("the kernel has no IPv6: remove ipv6.disable=1 from its command line")
	}
	if disabled, _ := readIPv6Conf("all", "disable_ipv6"); disabled == "1" { // the directory exists
		return errors.New("IPv6 is disabled: sysctl net.ipv6.conf.all.disable_ipv6=0")
	}
	_, err := iptables.IPv6.Run(ctx, "nat", "-S", "OUTPUT")
	if iptables.IsIncompatible(err) {
		err = nil // the table exists
	}
	return err
}

// A Choice contains the inputs for choosing an instance's subnet at startup.
type Choice struct {
	// Configured is the subnet that the user has set. The zero value allows any subnet.
	Configured netip.Prefix
	// Current is the subnet of the previous run, or the zero value if there was none.
	Current netip.Prefix
	// Running indicates that pods may still have addresses in Current.
	Running bool
	// Routes are the networks that the host uses, without the instance's own.
	Routes []Used
	// Claims are the subnets of other instances, which may be down.
	Claims []Used
}

// Choose returns the subnet to use. If a conflicting route has appeared and no pod runs, an
// automatically chosen subnet is replaced and a configured one is an error. A wider route, such as
// a VPN's, does not conflict with the current subnet.
func (c Choice) Choose() (netip.Prefix, error) {
	used := slices.Concat(c.Routes, c.Claims)
	if c.Configured.IsValid() && c.Configured != c.Current {
		if c.Running {
			return netip.Prefix{}, fmt.Errorf("pods of this node run with addresses of %s, not %s: stop them first (holdfast down)", c.Current, c.Configured)
		}
		if u, ok := overlapping(c.Configured, used); ok {
			return netip.Prefix{}, fmt.Errorf("%s overlaps %s of %s: choose another", c.Configured, u.Prefix, u.By)
		}
		return c.Configured, nil
	}
	if !c.Current.IsValid() {
		return FreeSubnet(used)
	}

	u, conflicts := overlapping(c.Current, noWiderThan(c.Routes, c.Current))
	switch {
	case !conflicts || c.Running:
		return c.Current, nil
	case c.Configured.IsValid():
		return netip.Prefix{}, fmt.Errorf("%s overlaps %s of %s: choose another", c.Configured, u.Prefix, u.By)
	}
	return FreeSubnet(used)
}

// candidates yields the candidate subnets in order of preference. Those outside 10.0.0.0/8 are for
// sites that route all of it.
func candidates() iter.Seq[netip.Prefix] {
	return func(yield func(netip.Prefix) bool) {
		for _, high := range [][2]byte{{10, 77}, {10, 177}, {172, 30}, {192, 168}} {
			for third := range 256 {
				addr := netip.AddrFrom4([4]byte{high[0], high[1], byte(third), 0})
				if !yield(netip.PrefixFrom(addr, 24)) {
					return
				}
			}
		}
	}
}

// minRouteBits separates networks from default routes. No private network is wider than /8. A wider
// route counts as a default route: VPNs override the default route with two /1 routes, or with
// several wide routes that leave out the private ranges.
const minRouteBits = 8

// UsedSubnets returns the networks in which the host has an address or to which any routing
// table has a route. It omits default routes and the interface except, which may be empty.
func UsedSubnets(except string) ([]Used, error) {
	links, err := interfaces()
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	names := map[int]string{}
	for _, l := range links {
		names[l.Attrs().Index] = l.Attrs().Name
	}

	routes, err := allRoutes(netlink.FAMILY_ALL)
	if err != nil {
		return nil, err
	}
	addrs, err := addresses(nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}

	var used []Used
	add := func(n *net.IPNet, link int) {
		p, ok := toPrefix(n)
		isExcepted := except != "" && names[link] == except
		if !ok || p.Bits() < minRouteBits || isExcepted {
			return
		}
		by := "a route"
		if name := names[link]; name != "" {
			by = "interface " + name
		}
		used = append(used, Used{p, by})
	}
	for _, r := range routes {
		// A VPN exempts local networks with throw routes.
		if r.Type != unix.RTN_THROW {
			add(r.Dst, r.LinkIndex)
		}
	}

	for _, a := range addrs {
		add(a.IPNet, a.LinkIndex)
	}
	return used, nil
}

func toPrefix(n *net.IPNet) (netip.Prefix, bool) {
	if n == nil {
		return netip.Prefix{}, false
	}
	addr, ok := netip.AddrFromSlice(n.IP)
	if !ok {
		return netip.Prefix{}, false
	}
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(addr.Unmap(), bits).Masked(), true
}
