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

// UplinkMTU returns the MTU for pods in bytes, or 0 if DefaultMTU fits. Pods need a smaller MTU if a
// default route in any routing table has one, as with VPNs and some cloud networks.
func (n Net) UplinkMTU() (int, error) {
	smallest := DefaultMTU
	for _, subnet := range n.Subnets() {
		routes, err := allRoutes(addressFamily(subnet.Addr()))
		if err != nil {
			return 0, err
		}
		for _, r := range routes {
			if p, ok := toPrefix(r.Dst); ok && p.Bits() >= minRouteBits {
				continue // This is not a default route.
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
	differs := func(l netlink.Link) bool {
		isPod := l.Type() == "veth" && l.Attrs().MasterIndex == bridge.Attrs().Index
		return isPod && l.Attrs().MTU != cmp.Or(mtu, DefaultMTU)
	}
	return !slices.ContainsFunc(links, differs), err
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

	// The host's end of the veth pair is set last, since HasMTU reads that end. The kernel adjusts the
	// MTU of the bridge to those of its ports.
	mtu = cmp.Or(mtu, DefaultMTU)
	if err := pod.LinkSetMTU(inner, mtu); err != nil {
		return err
	}
	return netlink.LinkSetMTU(outer, mtu)
}
