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

// A mapping is one port of the host that the portmap plugin leads to a pod.
type mapping struct {
	network, sandbox string // whose it is: the CNI network's name, the pod sandbox's ID
	chain            string
	hostPort
}

// A hostPort is a port of one address of the host, or of all.
type hostPort struct {
	protocol string     // tcp, udp or sctp
	addr     netip.Addr // the zero value: every one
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
	return p.protocol == q.protocol && p.port == q.port && (!p.addr.IsValid() || !q.addr.IsValid() || p.addr == q.addr)
}

// A jump is a rule that leads to the chain of one pod's mappings.
type jump struct {
	rule             iptables.Rule
	network, sandbox string
	chain            string
}

// jumps returns the jumps to pods' mappings in a nat table listed by
// iptables -S, in the order in which the kernel tries them.
func jumps(nat iptables.Table) []jump {
	var all []jump
	for _, rule := range nat.Rules {
		if rule.Chain != hostPortChains[0] {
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

// mappings returns every mapping of a listed nat table, the one that counts
// first.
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

// network is the name of the instance's CNI network, by which the portmap plugin
// marks what it makes.
func (n Net) network() string { return "holdfast-" + n.ID }

// removeMappings removes what is left of the host ports of n's pods. The plugin
// does it for a pod that is stopped, nobody for one that was killed.
func (n Net) removeMappings(ctx context.Context) error {
	nat, err := iptables.List(ctx, "nat")
	if err != nil {
		return err
	}
	var chains []string
	for _, j := range jumps(nat) {
		if j.network != n.network() {
			continue
		}
		if _, err := iptables.Run(ctx, "nat", append([]string{"-D", j.rule.Chain}, j.rule.Args...)...); err != nil {
			return err
		}
		if !slices.Contains(chains, j.chain) {
			chains = append(chains, j.chain)
		}
	}
	for _, c := range chains {
		for _, command := range []string{"-F", "-X"} {
			if _, err := iptables.Run(ctx, "nat", command, c); err != nil {
				return fmt.Errorf("remove host port chain: %w", err)
			}
		}
	}
	return nil
}
