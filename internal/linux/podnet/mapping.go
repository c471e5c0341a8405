package podnet

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// A mapping is a host port that the portmap plugin forwards to a pod.
type mapping struct {
	network, sandbox string // the owner: CNI network name and sandbox ID
	chain            string
	hostPort
}

// A hostPort is a port on one or all of the host's addresses.
type hostPort struct {
	protocol string     // tcp, udp or sctp
	addr     netip.Addr // the zero value means all addresses
	port     int
}

func (p hostPort) String() string {
	text := strings.ToUpper(p.protocol) + " port " + strconv.Itoa(p.port)
	if p.addr.IsValid() {
		text += " of " + p.addr.String()
	}
	return text
}

func (p hostPort) overlaps(q hostPort) bool {
	addressesOverlap := !p.addr.IsValid() || !q.addr.IsValid() || p.addr == q.addr
	return p.protocol == q.protocol && p.port == q.port && addressesOverlap
}

// A jump is a rule that leads to the chain with one pod's mappings.
type jump struct {
	rule             iptables.Rule
	network, sandbox string
	chain            string
}

// jumps returns the jumps to pods' mappings, in evaluation order.
func jumps(nat iptables.Table) []jump {
	var all []jump
	for _, rule := range nat.Rules {
		if rule.Chain != dnatChain {
			continue
		}
		j := jump{rule: rule, chain: rule.Value("-j")}
		// The plugin writes: dnat name: "NETWORK" id: "SANDBOX".
		if _, rest, ok := strings.Cut(rule.Value("--comment"), `name: "`); ok {
			j.network, rest, _ = strings.Cut(rest, `" id: "`)
			j.sandbox = strings.TrimSuffix(rest, `"`)
		}
		all = append(all, j)
	}
	return all
}

// mappings returns all mappings of the nat table, in order of precedence.
func mappings(nat iptables.Table) []mapping {
	ports := map[string][]hostPort{} // by chain
	for _, rule := range nat.Rules {
		if rule.Value("-j") != "DNAT" {
			continue
		}
		port, err := strconv.Atoi(rule.Value("--dport"))
		if err != nil {
			continue
		}
		p := hostPort{protocol: rule.Value("-p"), port: port}
		if dst, err := netip.ParsePrefix(rule.Value("-d")); err == nil {
			p.addr = dst.Addr()
		}
		ports[rule.Chain] = append(ports[rule.Chain], p)
	}

	var all []mapping
	for _, j := range jumps(nat) {
		for _, p := range ports[j.chain] {
			all = append(all, mapping{j.network, j.sandbox, j.chain, p})
		}
		delete(ports, j.chain) // a chain has one jump for each protocol
	}
	return all
}

// network returns the name of the instance's CNI network, with which the portmap plugin labels its
// rules.
func (n Net) network() string { return "holdfast-" + n.ID }

// removeMappings removes the host ports of n's pods, except those of the retained sandboxes. The portmap
// plugin removes the ports of a pod that is stopped, but not of a pod that is killed.
func (n Net) removeMappings(ctx context.Context, family iptables.Family, nat iptables.Table, retained []Sandbox) error {
	var chains []string
	for _, j := range jumps(nat) {
		if j.network != n.network() || slices.ContainsFunc(retained, func(s Sandbox) bool { return s.ID == j.sandbox }) {
			continue
		}
		if _, err := family.Run(ctx, "nat", append([]string{"-D", j.rule.Chain}, j.rule.Args...)...); err != nil {
			return err
		}
		if !slices.Contains(chains, j.chain) {
			chains = append(chains, j.chain)
		}
	}

	for _, c := range chains {
		for _, command := range []string{"-F", "-X"} {
			if _, err := family.Run(ctx, "nat", command, c); err != nil {
				return fmt.Errorf("remove host port chain: %w", err)
			}
		}
	}
	return nil
}

// A ForwardedPort is a host port of a pod that other hosts can connect to.
type ForwardedPort struct {
	// Protocol is tcp, udp or sctp.
	Protocol string
	Number   int
	Pod      netip.AddrPort
}

// ForwardedPorts returns the host ports of the pods in a subnet, except those on loopback.
func ForwardedPorts(nat iptables.Table, subnet netip.Prefix) []ForwardedPort {
	var all []ForwardedPort
	for _, rule := range nat.Rules {
		number, errPort := strconv.Atoi(rule.Value("--dport"))
		pod, errPod := netip.ParseAddrPort(rule.Value("--to-destination"))
		host, _ := netip.ParsePrefix(rule.Value("-d")) // most ports are on all addresses
		if strings.HasPrefix(rule.Chain, "CNI-DN-") && errPort == nil && errPod == nil && subnet.Contains(pod.Addr()) && !host.Addr().IsLoopback() {
			all = append(all, ForwardedPort{rule.Value("-p"), number, pod})
		}
	}
	return all
}
