package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	xtables "github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/osthread"
	"github.com/holdfast-dev/holdfast/internal/network/netpolicy"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/apparmor"
)

// cniStateDir is where containerd's CNI library records the network of each pod.
const cniStateDir = "/var/lib/cni"

// Tries has the results of doing what the start of a pod does. An error is nil if the step has worked,
// or was not tried.
type Tries struct {
	Overlay     error // mounting and changing an overlay in the root directory
	Controllers error // creating a cgroup with controllers
	Namespaces  error // mounting /proc and /sys in new namespaces
	Network     error // creating a bridge and a veth pair, and enabling forwarding
	Rules       error // adding the kinds of iptables rules that every node writes
	Balancing   error // adding the rules that choose one of a Service's pods
	Guard       error // adding the rules that keep pods from using each other's addresses
	CNIState    error // writing to cniStateDir
	AppArmor    error // opening the interface through which profiles are loaded
	FUSE        error // opening the device through which scheduled backups read volumes
}

// try runs each step in scratch directories and namespaces, and leaves nothing behind. It needs root.
func try(h Host) Tries {
	t := Tries{Controllers: tryControllers(h.Cgroups)}
	if h.HasScheduledBackups {
		t.FUSE = claimdata.CheckFUSE()
	}
	if h.Endpoint != "" {
		return t // an external runtime does the rest, in its own places
	}
	t.Overlay = withScratchDir(filepath.Join(h.Root, "containerd"), tryOverlay)
	t.CNIState = withScratchDir(cniStateDir, func(string) error { return nil })
	t.Namespaces = osthread.RunUnshared(unix.CLONE_NEWNET|unix.CLONE_NEWIPC|unix.CLONE_NEWUTS, tryKernelMounts)
	t.Network = osthread.RunUnshared(unix.CLONE_NEWNET, tryNetwork)
	if t.Network == nil {
		t.Guard = osthread.RunUnshared(unix.CLONE_NEWNET, netpolicy.TryGuard)
	}
	if h.AppArmor {
		t.AppArmor = tryOpen(filepath.Join(apparmor.Dir, ".replace"))
	}
	return t
}

// withScratchDir calls use with a temporary directory in path, or in the nearest ancestor of path that
// exists. A full disk is not an error here, because the storage check reports it.
func withScratchDir(path string, use func(dir string) error) error {
	dir, err := os.MkdirTemp(disk(path).Path, ".holdfast-doctor-")
	if err == nil {
		errUse := use(dir)
		err = errors.Join(errUse, filetree.Remove(dir))
	}
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return nil
	}
	return err
}

// tryOverlay mounts an overlay in dir, and renames a file of its lower layer. That needs a whiteout and
// extended attributes, which ZFS before 2.2 and some network filesystems lack.
func tryOverlay(dir string) error {
	for _, name := range []string{"lower", "upper", "work", "merged"} {
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			return err
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "lower", "old"), nil, 0o600); err != nil {
		return err
	}
	return osthread.RunUnshared(0, func() error {
		// The paths are relative, because the options cannot express every path. This thread has a working directory of its own.
		if err := unix.Chdir(dir); err != nil {
			return err
		}
		const options = "lowerdir=lower,upperdir=upper,workdir=work"
		// The option userxattr is tried first, because it is used in a user namespace.
		err := unix.Mount("overlay", "merged", "overlay", 0, options+",userxattr")
		if err != nil {
			err = unix.Mount("overlay", "merged", "overlay", 0, options)
		}
		if err != nil {
			return fmt.Errorf("mount: %w", err)
		}
		defer unix.Unmount("merged", unix.MNT_DETACH) //nolint:errcheck // it ends with the namespace otherwise
		if err := unix.Rename("merged/old", "merged/new"); err != nil {
			return fmt.Errorf("rename a file of the image: %w", err)
		}
		return nil
	})
}

// tryKernelMounts mounts what every container has. The kernel rejects that in a user namespace whose own
// /proc or /sys is partly hidden.
func tryKernelMounts() error {
	for _, kind := range []string{"sysfs", "proc"} {
		if err := unix.Mount(kind, "/sys", kind, unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC|unix.MS_RDONLY, ""); err != nil && !errors.Is(err, unix.EBUSY) {
			return fmt.Errorf("mount %s: %w", kind, err)
		}
	}
	return nil
}

func tryNetwork() error {
	if err := netlink.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "bridge"}}); err != nil {
		return fmt.Errorf("create a bridge: %w", err)
	}
	if err := netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "host"}, PeerName: "pod"}); err != nil {
		return fmt.Errorf("create a veth pair: %w", err)
	}
	return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0)
}

type iptablesRule struct{ table, args string }

var (
	// basicRules have the matches and targets that every node uses.
	basicRules = []iptablesRule{
		{"filter", "-A FORWARD -m conntrack --ctstate NEW -m comment --comment doctor -j REJECT"},
		{"nat", "-A POSTROUTING -j MASQUERADE"},
		{"nat", "-A PREROUTING -p tcp -m tcp --dport 80 -m addrtype --dst-type LOCAL -j DNAT --to-destination 192.0.2.1"},
	}
	// balancingRules have the matches that choose one of a Service's pods.
	balancingRules = []iptablesRule{
		{"filter", "-A FORWARD -m statistic --mode random --probability 0.5 -m recent --name doctor --set"},
	}
)

// tryRules adds rules in a network namespace of its own. They need kernel modules that a mere listing
// of the rules does not.
func tryRules(ctx context.Context, rules []iptablesRule) error {
	ctx, cancel := context.WithTimeout(ctx, 12*probeTimeout) // loading modules is slow on a small host
	defer cancel()
	return osthread.RunUnshared(unix.CLONE_NEWNET, func() error {
		for _, rule := range rules {
			// The process inherits the namespace of this thread.
			if _, err := xtables.Run(ctx, rule.table, strings.Fields(rule.args)...); err != nil {
				return err
			}
		}
		return nil
	})
}

// tryControllers creates a cgroup, and on cgroup v2 enables the required controllers in it.
func tryControllers(c Cgroups) error {
	const top = "/sys/fs/cgroup"
	if !c.V2Only {
		for _, controller := range []string{"cpu", "memory", "pids"} {
			if err := withScratchCgroup(filepath.Join(top, controller), func(string) error { return nil }); err != nil {
				return err
			}
		}
		return nil
	}

	if kind := strings.TrimSpace(readText(top + "/cgroup.type")); kind != "" && kind != "domain" {
		return fmt.Errorf("the container's cgroup has the type %q, and cannot pass the memory controller on", kind)
	}
	return withScratchCgroup(top, func(dir string) error {
		available := strings.Fields(readText(filepath.Join(dir, "cgroup.controllers")))
		if len(available) == 0 || container.HasCrowdedCgroup() {
			// The node would enable the controllers in the top cgroup. This check must not change that
			// cgroup, so it only tests the permission.
			return tryOpen(top + "/cgroup.subtree_control")
		}
		enableAll := "+" + strings.Join(available, " +")
		return os.WriteFile(filepath.Join(dir, "cgroup.subtree_control"), []byte(enableAll), 0)
	})
}

func withScratchCgroup(parent string, use func(dir string) error) error {
	dir, err := os.MkdirTemp(parent, "holdfast-doctor-")
	if errors.Is(err, fs.ErrNotExist) {
		return nil // The controllers check reports a missing hierarchy.
	}
	if err != nil {
		return err
	}
	err = use(dir)
	return errors.Join(err, os.Remove(dir))
}

// tryOpen opens a file for writing, and writes nothing.
func tryOpen(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return f.Close()
}
