package serviceproxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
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

// bridgeSysctls exists while the br_netfilter module is loaded.
const bridgeSysctls = "/proc/sys/net/bridge"

// loadBridgeNetfilter loads br_netfilter if it is missing. The module starts to
// filter every bridge of the host, which can cut off virtual machines, so its
// global switches are then turned off again.
func loadBridgeNetfilter(ctx context.Context) error {
	if _, err := os.Stat(bridgeSysctls); err == nil {
		return nil
	}
	if err := iptables.LoadModule(ctx, "br_netfilter"); err != nil {
		return err
	}
	var errs []error
	for _, family := range []string{"iptables", "ip6tables", "arptables"} {
		errs = append(errs, os.WriteFile(filepath.Join(bridgeSysctls, "bridge-nf-call-"+family), []byte("0"), 0o644))
	}
	return errors.Join(errs...)
}

// enableBridgeNetfilter turns filtering on for the pods' bridge alone, and reports
// whether that is possible.
func (n Network) enableBridgeNetfilter() bool {
	if _, err := os.Stat(bridgeSysctls); err != nil {
		return false
	}
	// Not through sysfs, which may show another network namespace.
	request := nl.NewNetlinkRequest(unix.RTM_NEWLINK, unix.NLM_F_ACK)
	request.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	request.AddData(nl.NewRtAttr(unix.IFLA_IFNAME, nl.ZeroTerminated(n.Bridge)))
	info := nl.NewRtAttr(unix.IFLA_LINKINFO, nil)
	info.AddRtAttr(unix.IFLA_INFO_KIND, nl.NonZeroTerminated("bridge"))
	option := unix.IFLA_BR_NF_CALL_IPTABLES
	if n.isIPv6() {
		option = unix.IFLA_BR_NF_CALL_IP6TABLES
	}
	info.AddRtAttr(unix.IFLA_INFO_DATA, nil).AddRtAttr(option, []byte{1})
	request.AddData(info)
	_, err := request.Execute(unix.NETLINK_ROUTE, 0)
	return err == nil
}
