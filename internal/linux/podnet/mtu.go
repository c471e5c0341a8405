package podnet

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

const (
	// DefaultMTU is Ethernet's, which pods get by default.
	DefaultMTU = 1500
	// minMTU is the minimum that IPv6 requires.
	minMTU = 1280
)

// UplinkMTU returns the MTU in bytes for pods if a default route in any table has a smaller one
// than Ethernet, as VPNs and some cloud networks do. Otherwise it returns 0.
func (n Net) UplinkMTU() (int, error) {
	smallest := DefaultMTU
	for _, subnet := range n.Subnets() {
		routes, err := allRoutes(addressFamily(subnet.Addr()))
		if err != nil {
			return 0, err
		}
		for _, r := range routes {
			if p, ok := prefix(r.Dst); ok && p.Bits() >= minRouteBits {
				continue
			}
			for _, index := range nextHops(r) {
				if link, err := netlink.LinkByIndex(index); err == nil { // it may have been removed
					smallest = min(smallest, link.Attrs().MTU, cmp.Or(r.MTU, DefaultMTU))
				}
			}
		}
	}

	if smallest == DefaultMTU {
		return 0, nil
	}
	return max(smallest, minMTU), nil
}

// PodInterface is containerd's name for a pod's network interface.
const PodInterface = "eth0"

// HasMTU reports whether all pods on the bridge have the MTU, for which 0 means the default.
func (n Net) HasMTU(mtu int) (bool, error) {
	bridge, err := netlink.LinkByName(n.Bridge)
	if err != nil {
		return false, fmt.Errorf("bridge %s: %w", n.Bridge, err)
	}
	links, err := interfaces()
	return !slices.ContainsFunc(links, func(l netlink.Link) bool {
		return l.Type() == "veth" && l.Attrs().MasterIndex == bridge.Attrs().Index && l.Attrs().MTU != cmp.Or(mtu, DefaultMTU)
	}), err
}

// RepairPod sets the MTU of the pod whose network namespace is mounted at path, and attaches the
// pod to the bridge again if that was recreated. It ignores a pod that has no interface.
func (n Net) RepairPod(path string, mtu int) error {
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return nil // the pod has been removed
	}
	defer func() { _ = ns.Close() }()
	pod, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return nil // the namespace is not mounted
	}
	defer pod.Close()

	inner, err := pod.LinkByName(PodInterface)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil
	}
	if err != nil {
		return err
	}
	if inner.Type() != "veth" {
		return nil
	}

	outer, err := netlink.LinkByIndex(inner.Attrs().ParentIndex)
	if err != nil {
		return err
	}
	bridge, err := netlink.LinkByName(n.Bridge)
	if err != nil {
		return err
	}

	if outer.Attrs().MasterIndex == 0 {
		if err := netlink.LinkSetMaster(outer, bridge); err != nil {
			return err
		}
		if err := netlink.LinkSetHairpin(outer, true); err != nil {
			return err
		}
	}

	// The host's end comes last, since HasMTU reads it. The bridge follows its ports.
	mtu = cmp.Or(mtu, DefaultMTU)
	if err := pod.LinkSetMTU(inner, mtu); err != nil {
		return err
	}
	return netlink.LinkSetMTU(outer, mtu)
}
