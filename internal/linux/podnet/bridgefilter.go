package podnet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// bridgeSysctls exists while the br_netfilter module is loaded.
const bridgeSysctls = "/proc/sys/net/bridge"

// LoadBridgeNetfilter loads br_netfilter if it is missing. The module starts to filter every bridge
// of the host, which can cut off virtual machines, so its global switches are then turned off again.
func LoadBridgeNetfilter(ctx context.Context) error {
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

// FilterBridge passes one family's packets between the ports of a bridge through the firewall. The
// kernel reports every call as a change of the bridge.
func FilterBridge(bridge string, family iptables.Family) error {
	if _, err := os.Stat(bridgeSysctls); err != nil {
		return fmt.Errorf("br_netfilter is not loaded: %w", err)
	}
	// The option is set through netlink, because sysfs may show another network namespace.
	request := nl.NewNetlinkRequest(unix.RTM_NEWLINK, unix.NLM_F_ACK)
	request.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	request.AddData(nl.NewRtAttr(unix.IFLA_IFNAME, nl.ZeroTerminated(bridge)))
	info := nl.NewRtAttr(unix.IFLA_LINKINFO, nil)
	info.AddRtAttr(unix.IFLA_INFO_KIND, nl.NonZeroTerminated("bridge"))
	option := unix.IFLA_BR_NF_CALL_IPTABLES
	if family == iptables.IPv6 {
		option = unix.IFLA_BR_NF_CALL_IP6TABLES
	}

	info.AddRtAttr(unix.IFLA_INFO_DATA, nil).AddRtAttr(option, []byte{1})
	request.AddData(info)
	if _, err := request.Execute(unix.NETLINK_ROUTE, 0); err != nil {
		return fmt.Errorf("enable br_netfilter on %s: %w", bridge, err)
	}
	return nil
}
