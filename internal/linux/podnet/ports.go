package podnet

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// PodInterface is containerd's name for a pod's network interface.
const PodInterface = "eth0"

// Veths describes the host's veth interfaces, by index. A pod's port is the host's end of its veth pair.
type Veths struct {
	Bridge int
	// Attached are on the bridge. Others are not: they belong to other software, or to pods that are cut off.
	Attached, Others []int
	// WrongMTU is set if any of Attached does not have the desired MTU.
	WrongMTU bool
}

// Veths lists the veth interfaces. mtu is the desired MTU, for which 0 means the default.
func (n Net) Veths(mtu int) (Veths, error) {
	bridge, err := netlink.LinkByName(n.Bridge)
	if err != nil {
		return Veths{}, fmt.Errorf("bridge %s: %w", n.Bridge, err)
	}
	links, err := interfaces()
	if err != nil {
		return Veths{}, err
	}

	veths := Veths{Bridge: bridge.Attrs().Index}
	for _, link := range links {
		if link.Type() != "veth" {
			continue
		}
		attrs := link.Attrs()
		if attrs.MasterIndex != veths.Bridge {
			veths.Others = append(veths.Others, attrs.Index)
			continue
		}
		veths.Attached = append(veths.Attached, attrs.Index)
		if attrs.MTU != cmp.Or(mtu, DefaultMTU) {
			veths.WrongMTU = true
		}
	}
	return veths, nil
}

// A Port is the result of RepairPod.
type Port struct {
	// Index is 0 for a pod that has no interface.
	Index int
	// WasDetached is set if the pod had an address and was not on the bridge. A pod without an address is
	// still being set up: the CNI plugin attaches it first.
	WasDetached bool
}

// RepairPod attaches the pod whose network namespace is mounted at path to the bridge, and sets its MTU.
func (n Net) RepairPod(path string, mtu int) (Port, error) {
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return Port{}, nil // the pod has been removed
	}
	defer func() { _ = ns.Close() }()
	pod, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return Port{}, nil // the namespace is not mounted
	}
	defer pod.Close()

	inner, err := pod.LinkByName(PodInterface)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return Port{}, nil
	}
	if err != nil {
		return Port{}, err
	}
	if inner.Type() != "veth" {
		return Port{}, nil
	}
	podAddresses, err := consistentDump(func() ([]netlink.Addr, error) { return pod.AddrList(inner, netlink.FAMILY_V4) })
	if err != nil {
		return Port{}, err
	}

	outer, err := netlink.LinkByIndex(inner.Attrs().ParentIndex)
	if err != nil {
		return Port{}, err
	}
	bridge, err := netlink.LinkByName(n.Bridge)
	if err != nil {
		return Port{}, err
	}

	port := Port{Index: outer.Attrs().Index}
	if outer.Attrs().MasterIndex != bridge.Attrs().Index {
		port.WasDetached = len(podAddresses) > 0
		if err := netlink.LinkSetMaster(outer, bridge); err != nil {
			return port, err
		}
		if err := netlink.LinkSetHairpin(outer, true); err != nil {
			return port, err
		}
	}

	// The host's end of the veth pair is set last, since Veths reads that end. The kernel adjusts the
	// MTU of the bridge to those of its ports.
	mtu = cmp.Or(mtu, DefaultMTU)
	if err := pod.LinkSetMTU(inner, mtu); err != nil {
		return port, err
	}
	return port, netlink.LinkSetMTU(outer, mtu)
}
