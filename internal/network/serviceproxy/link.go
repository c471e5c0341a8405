package serviceproxy

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// routeProtocol marks the route to the Service range among the bridge's routes.
const routeProtocol = unix.RTPROT_STATIC

// ensureRoute routes the Service range to the bridge. The source address is the
// bridge's, so that connections from the host need no masquerading.
func (n Network) ensureRoute() error {
	link, err := netlink.LinkByName(n.Bridge)
	if err != nil {
		return fmt.Errorf("bridge %s: %w", n.Bridge, err)
	}
	err = netlink.RouteAdd(&netlink.Route{
		LinkIndex: link.Attrs().Index, Scope: netlink.SCOPE_LINK, Protocol: routeProtocol, Src: n.gateway().AsSlice(),
		Dst: &net.IPNet{IP: n.ServiceRange.Addr().AsSlice(), Mask: net.CIDRMask(n.ServiceRange.Bits(), n.ServiceRange.Addr().BitLen())},
	})
	if errors.Is(err, unix.EEXIST) {
		return nil // if another instance has just added it, the next inspection finds the overlap
	}
	return err
}

func (n Network) removeRoute() error {
	link, err := netlink.LinkByName(n.Bridge)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil
	}
	if err != nil {
		return err
	}

	routes, err := netlink.RouteList(link, n.addressFamily())
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return err
	}

	for _, route := range routes {
		if route.Protocol != routeProtocol {
			continue
		}
		route.Flags = 0 // the kernel reports "linkdown" but rejects it in a request
		if err := netlink.RouteDel(&route); err != nil && !errors.Is(err, unix.ESRCH) {
			return err
		}
	}
	return nil
}

// allowLoopback lets packets from 127.0.0.1 leave by the bridge. baseRules must be
// applied first.
func (n Network) allowLoopback() error {
	return os.WriteFile(filepath.Join("/proc/sys/net/ipv4/conf", n.Bridge, "route_localnet"), []byte("1"), 0o644)
}

// conntrackIsLiberal reports whether conntrack accepts TCP packets outside their window.
func conntrackIsLiberal() bool {
	value, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal")
	return err == nil && strings.TrimSpace(string(value)) != "0"
}
