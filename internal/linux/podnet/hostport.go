package podnet

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// hostPortChains are the nat chains that the CNI portmap plugin creates for the first hostPort. All
// users of the plugin on the host share them, and it never removes them.
var hostPortChains = []string{dnatChain, markChain, masqueradeChain}

const (
	dnatChain       = "CNI-HOSTPORT-DNAT"
	markChain       = "CNI-HOSTPORT-SETMARK"
	masqueradeChain = "CNI-HOSTPORT-MASQ"
)

// These are the names of the marker files in SharedDir. Each records a state of the host before the
// first instance changed it, so that the last instance can restore that state.
const (
	forwardingWasOff     = "ip-forward-was-off"
	ipv6ForwardingWasOff = "ipv6-forwarding-was-off"
	hostPortsWereAbsent  = "hostport-chains-were-absent"
	hostPortsWerePresent = "hostport-chains-were-there"
)

// Namespace returns a name for the network namespace of this process, to which the state in the markers belongs.
// The namespace of process 1 is "host".
func Namespace() string {
	// Each namespace has its own files in /proc/PID/net. Reading /proc/1/ns/net would need the right to trace process 1.
	var own, first unix.Stat_t
	if unix.Stat("/proc/thread-self/net/dev", &own) != nil || unix.Stat("/proc/1/net/dev", &first) != nil || own.Ino == first.Ino {
		return "host"
	}
	return fmt.Sprint("netns-", own.Ino)
}

// marker returns the path of a marker file.
func (n Net) marker(name string) string {
	dir := n.SharedDir
	if dir == "" {
		dir = "/run/holdfast"
	}
	return filepath.Join(dir, name)
}

func (n Net) marked(name string) (bool, error) {
	_, err := os.Stat(n.marker(name))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

func (n Net) mark(name string, content []byte) error {
	path := n.marker(name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, content, 0o644)
}

func (n Net) unmark(name string) error {
	err := os.Remove(n.marker(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// hostPortMarkers returns the names of a family's markers.
func hostPortMarkers(family iptables.Family) (absent, present string) {
	if family == iptables.IPv6 {
		return "ipv6-" + hostPortsWereAbsent, "ipv6-" + hostPortsWerePresent
	}
	return hostPortsWereAbsent, hostPortsWerePresent
}

// recordHostPortChains records, once per boot, whether the host port chains predate Holdfast.
func (n Net) recordHostPortChains(family iptables.Family, nat iptables.Table) error {
	absent, present := hostPortMarkers(family)
	for _, name := range []string{absent, present} {
		if done, err := n.marked(name); done || err != nil {
			return err
		}
	}
	if slices.Contains(nat.Chains, dnatChain) {
		return n.mark(present, nil)
	}
	return n.mark(absent, nil)
}

// removeHostPortChains removes the host port chains unless they predate Holdfast or still contain a
// mapping.
func (n Net) removeHostPortChains(ctx context.Context, family iptables.Family) error {
	absent, present := hostPortMarkers(family)
	wereAbsent, err := n.marked(absent)
	if err != nil {
		return err
	}
	if wereAbsent {
		nat, err := family.List(ctx, "nat")
		if err != nil {
			return err
		}
		for _, args := range removals(nat) {
			if _, err := family.Run(ctx, "nat", args...); err != nil {
				return err
			}
		}
	}

	if err := n.unmark(absent); err != nil {
		return err
	}
	return n.unmark(present)
}

// removals returns the commands that remove the host port chains from the nat
// table, or nil if a host port is in use or iptables cannot delete a jump to them.
func removals(nat iptables.Table) [][]string {
	var commands [][]string
	for _, rule := range nat.Rules {
		if rule.Chain == dnatChain {
			return nil
		}
		isJumpFromOutside := !slices.Contains(hostPortChains, rule.Chain) && slices.Contains(hostPortChains, rule.Value("-j"))
		if isJumpFromOutside {
			if slices.Contains(nat.Opaque, rule.Chain) {
				return nil
			}
			commands = append(commands, append([]string{"-D", rule.Chain}, rule.Args...))
		}
	}

	// The chains may refer to one another, so all are flushed before any is deleted.
	for _, command := range []string{"-F", "-X"} {
		for _, name := range nat.Chains {
			if slices.Contains(hostPortChains, name) {
				commands = append(commands, []string{command, name})
			}
		}
	}
	return commands
}
