package podnet

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// A chain is one of the instance's chains, with the jump that leads to it.
type chain struct {
	table, name string
	parent      string   // the built-in chain whose first rule jumps here
	rules       []string // in the syntax of iptables
}

// chains returns the desired chains. They span two tables because only nat can masquerade and only
// filter can accept.
func (n Net) chains() []chain {
	subnet := n.Subnet.Masked()
	var input []string
	for _, port := range n.AgentPorts {
		input = append(input, fmt.Sprintf("-i %s -d %s/32 -p tcp -m tcp --dport %d -j ACCEPT", n.Bridge, n.Gateway(), port))
	}
	return []chain{
		{
			table: "filter", name: chainPrefix + n.ID + "-IN", parent: "INPUT",
			// A host firewall (ufw, firewalld) would drop these. The host's other ports remain
			// subject to it.
			rules: input,
		},
		{
			table: "filter", name: chainPrefix + n.ID + forwardSuffix, parent: "FORWARD",
			// Docker and many hardened hosts set the FORWARD policy to DROP.
			rules: []string{
				"-i " + n.Bridge + " -j ACCEPT",
				"-o " + n.Bridge + " -j ACCEPT",
			},
		},
		{
			table: "nat", name: chainPrefix + n.ID + "-NAT", parent: "POSTROUTING",
			// Outside networks have no route back to pods. Multicast and traffic between pods must
			// keep their source address.
			rules: []string{
				fmt.Sprintf("-s %s -d 224.0.0.0/4 -j RETURN", subnet),
				fmt.Sprintf("-s %s ! -d %s -j MASQUERADE", subnet, subnet),
			},
		},
	}
}

const (
	chainPrefix   = "HOLDFAST-"
	forwardSuffix = "-FWD"
)

// restoreInput returns the input for iptables.Restore that replaces c's rules atomically.
func (c chain) restoreInput() string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%s\n:%s - [0:0]\n", c.table, c.name)
	for _, r := range c.rules {
		fmt.Fprintf(&b, "-A %s %s\n", c.name, r)
	}
	b.WriteString("COMMIT\n")
	return b.String()
}

func (n Net) ensureFirewall(ctx context.Context) (changed bool, err error) {
	if err := n.recordHostPortChains(ctx); err != nil {
		return false, err
	}
	for _, c := range n.chains() {
		if !c.complete(ctx) {
			changed = true
			if err := iptables.Restore(ctx, c.restoreInput()); err != nil {
				return true, err
			}
		}
		if has(ctx, c.table, c.parent, "-j "+c.name) {
			continue
		}
		changed = true
		if err := run(ctx, c.table, "-I "+c.parent+" 1 -j "+c.name); err != nil {
			return true, err
		}
	}
	return changed, nil
}

// complete reports whether the chain exists and has every rule.
func (c chain) complete(ctx context.Context) bool {
	if len(c.rules) == 0 {
		return run(ctx, c.table, "-S "+c.name) == nil
	}
	for _, r := range c.rules {
		if !has(ctx, c.table, c.name, r) {
			return false
		}
	}
	return true
}

// removeFirewall removes n's chains and reports whether another instance's remain. The last
// instance also removes the host port chains, unless they predate the first.
func (n Net) removeFirewall(ctx context.Context) (others bool, err error) {
	for _, c := range n.chains() {
		for has(ctx, c.table, c.parent, "-j "+c.name) { // two racing agents may each have added one
			if err := run(ctx, c.table, "-D "+c.parent+" -j "+c.name); err != nil {
				return false, err
			}
		}
		table, err := iptables.List(ctx, c.table)
		if err != nil {
			return false, err
		}
		if !slices.Contains(table.Chains, c.name) {
			continue
		}
		if err := run(ctx, c.table, "-F "+c.name); err != nil {
			return false, err
		}
		if err := run(ctx, c.table, "-X "+c.name); err != nil {
			return false, err
		}
	}
	if err := n.removeMappings(ctx); err != nil {
		return false, err
	}
	filter, err := iptables.List(ctx, "filter")
	if err != nil {
		return false, err
	}
	if hasInstance(filter) {
		return true, nil
	}
	return false, n.removeHostPortChains(ctx)
}

// hasInstance reports whether the filter table has the chain of any instance.
func hasInstance(filter iptables.Table) bool {
	return slices.ContainsFunc(filter.Chains, func(name string) bool {
		return strings.HasPrefix(name, chainPrefix) && strings.HasSuffix(name, forwardSuffix)
	})
}

// has reports whether chain contains rule. iptables fails alike for a missing chain
// and a missing rule; any other error surfaces when the rule is added.
func has(ctx context.Context, table, chain, rule string) bool {
	return run(ctx, table, "-C "+chain+" "+rule) == nil
}

// run runs an iptables command whose arguments contain no spaces.
func run(ctx context.Context, table, command string) error {
	_, err := iptables.Run(ctx, table, strings.Fields(command)...)
	return err
}
