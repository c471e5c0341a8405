package podnet

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/latechain"
)

// A chain is one of the instance's chains, with the jump that leads to it.
type chain struct {
	table, name string
	parent      string   // the built-in chain whose first rule jumps here
	rules       []string // in the syntax of iptables
	// precedes, if not nil, moves the jump back to the top if other software inserts such a rule before it.
	precedes func(iptables.Rule) bool
}

// chains returns the desired chains for one of the subnets. They span two tables because only nat
// can masquerade and only filter can accept.
func (n Net) chains(subnet netip.Prefix) []chain {
	var input []string
	multicast := "224.0.0.0/4"
	if subnet.Addr().Is6() {
		multicast = "ff00::/8"
		input = append(input, "-i "+n.Bridge+" -p ipv6-icmp -j ACCEPT") // neighbour discovery
	} else {
		for _, port := range n.AgentPorts {
			input = append(input, fmt.Sprintf("-i %s -d %s/32 -p tcp -m tcp --dport %d -j ACCEPT", n.Bridge, n.Gateway(), port))
		}
	}

	return []chain{
		{
			table:  "filter",
			name:   chainPrefix + n.ID + "-IN",
			parent: "INPUT",
			// A host firewall such as ufw would drop these. The host's other ports remain
			// subject to it.
			rules: append(input, n.restrictInput(subnet)...),
		},
		{
			table:  "filter",
			name:   chainPrefix + n.ID + forwardSuffix,
			parent: "FORWARD",
			// Docker and many hardened hosts set the FORWARD policy to DROP.
			rules: n.forwardRules(subnet),
			// Docker inserts its jump at the top when it starts, and a list of clients in that chain would cut all pods off.
			precedes: func(rule iptables.Rule) bool { return rule.Value("-j") == "DOCKER-USER" },
		},
		{
			table:  "filter",
			name:   chainPrefix + n.ID + "-REPLY",
			parent: "FORWARD",
			// A rule against the connections from an interface must not cut pods off from that interface,
			// whether it was inserted before or after the node started.
			rules:    []string{fmt.Sprintf("-o %s %s --ctdir REPLY -j ACCEPT", n.Bridge, established)},
			precedes: func(rule iptables.Rule) bool { return !strings.HasPrefix(rule.Value("-j"), chainPrefix) },
		},
		{
			table:  "nat",
			name:   chainPrefix + n.ID + "-NAT",
			parent: "POSTROUTING",
			// Outside networks have no route back to pods. Multicast and traffic between pods must retain their
			// source address.
			rules: []string{
				fmt.Sprintf("-s %s -d %s -j RETURN", subnet, multicast),
				fmt.Sprintf("-s %s ! -d %s -j MASQUERADE", subnet, subnet),
			},
		},
	}
}

const (
	established = "-m conntrack --ctstate RELATED,ESTABLISHED"
	// solicited matches replies, and connections to host ports and Services.
	solicited = established + ",DNAT"
)

// admitted returns the matches of the packets that other hosts may send to pods.
func (n Net) admitted(subnet netip.Prefix) []string {
	matches := []string{fmt.Sprintf("-o %s %s", n.Bridge, solicited)}
	for _, allowed := range n.Access.AllowedIn(iptables.FamilyOf(subnet.Addr())) {
		matches = append(matches, fmt.Sprintf("-s %s -o %s", allowed, n.Bridge))
	}
	return matches
}

// forwardRules decide on every packet of the bridge, except on an admitted connection that another host opens.
// That goes on to the owner's rules, and then to [Net.lateChain].
func (n Net) forwardRules(subnet netip.Prefix) []string {
	rules := []string{"-i " + n.Bridge + " -j ACCEPT", fmt.Sprintf("-o %s %s -j ACCEPT", n.Bridge, established)}
	for _, match := range n.admitted(subnet) {
		rules = append(rules, match+" -j RETURN")
	}
	return append(rules, "-o "+n.Bridge+" -j DROP")
}

// lateChain accepts what the owner's rules have left to a default policy or a catch-all. It has the packets from pods
// too, because other software may insert a catch-all before the instance's other chains.
func (n Net) lateChain(subnet netip.Prefix) latechain.Chain {
	c := latechain.Chain{Name: chainPrefix + n.ID + "-ADMIT", Parent: "FORWARD"}
	for _, match := range append(n.admitted(subnet), "-i "+n.Bridge+" -m addrtype ! --dst-type LOCAL") {
		c.Rules = append(c.Rules, match+" -j ACCEPT")
	}
	return c
}

// restrictInput returns the INPUT rules that apply n.Access to the bridge's address. The FORWARD rules
// do not cover that address, and Linux accepts packets for it on every interface.
func (n Net) restrictInput(subnet netip.Prefix) []string {
	rules := []string{"-i " + n.Bridge + " -j RETURN", "-i lo -j RETURN", solicited + " -j RETURN"}
	for _, allowed := range n.Access.AllowedIn(iptables.FamilyOf(subnet.Addr())) {
		rules = append(rules, fmt.Sprintf("-s %s -j RETURN", allowed))
	}
	return append(rules, fmt.Sprintf("-d %s -j DROP", subnet))
}

const (
	chainPrefix   = "HOLDFAST-"
	forwardSuffix = "-FWD"
)

// restoreInput returns the input for iptables-restore that replaces c's rules atomically.
func (c chain) restoreInput() string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%s\n:%s - [0:0]\n", c.table, c.name)
	for _, r := range c.rules {
		fmt.Fprintf(&b, "-A %s %s\n", c.name, r)
	}
	b.WriteString("COMMIT\n")
	return b.String()
}

// jumps counts the rules of table that lead from c's parent to c.
func (c chain) jumps(table iptables.Table) (count int) {
	for _, rule := range table.Rules {
		if rule.Chain == c.parent && slices.Equal(rule.Args, []string{"-j", c.name}) {
			count++
		}
	}
	return count
}

// isMisplaced reports whether the jump to c is missing, or comes after a rule that it must precede.
func (c chain) isMisplaced(table iptables.Table) bool {
	rules := table.ByChain()[c.parent]
	jump := slices.IndexFunc(rules, func(rule iptables.Rule) bool { return slices.Equal(rule.Args, []string{"-j", c.name}) })
	return jump < 0 || c.precedes != nil && slices.ContainsFunc(rules[:jump], c.precedes)
}

// deleteJumps returns the commands that delete the jumps to c. Where iptables cannot, it deletes them itself.
func (c chain) deleteJumps(family iptables.Family, table iptables.Table) (commands string, err error) {
	if slices.Contains(table.Opaque, c.parent) {
		return "", family.DeleteJumps(c.table, c.parent, c.name)
	}
	// Two racing agents may each have added a jump.
	return strings.Repeat("-D "+c.parent+" -j "+c.name+"\n", c.jumps(table)), nil
}

func (n Net) listTables(ctx context.Context, family iptables.Family) (map[string]iptables.Table, error) {
	tables := map[string]iptables.Table{}
	for _, name := range []string{"filter", "nat"} {
		table, err := n.Tables.List(ctx, family, name)
		if err != nil {
			return nil, err
		}
		tables[name] = table
	}
	return tables, nil
}

func (n Net) ensureFirewall(ctx context.Context, subnet netip.Prefix) (changed bool, err error) {
	family := iptables.FamilyOf(subnet.Addr())
	tables, err := n.listTables(ctx, family)
	if err != nil {
		return false, err
	}
	if err := n.recordHostPortChains(family, tables["nat"]); err != nil {
		return false, err
	}

	// The late chain is first, because the other jumps change the numbers of the listed rules.
	changed, err = n.lateChain(subnet).Ensure(ctx, family, tables["filter"])
	if err != nil {
		return changed, err
	}

	var input strings.Builder
	for _, c := range n.chains(subnet) {
		table := tables[c.table]
		if rules, ok := table.ByChain()[c.name]; !ok || !iptables.SameRules(c.rules, rules) {
			input.WriteString(c.restoreInput())
		}
		if c.isMisplaced(table) {
			deletions, err := c.deleteJumps(family, table)
			if err != nil {
				return true, err
			}
			fmt.Fprintf(&input, "*%s\n%s-I %s 1 -j %s\nCOMMIT\n", c.table, deletions, c.parent, c.name)
		}
	}

	if input.Len() == 0 {
		return changed, nil
	}
	return true, family.Restore(ctx, input.String())
}

// removeFirewall removes n's chains of one family and reports whether another instance's remain.
// The last instance also removes the host port chains, unless they existed before the first instance.
func (n Net) removeFirewall(ctx context.Context, subnet netip.Prefix) (otherInstances bool, err error) {
	family := iptables.FamilyOf(subnet.Addr())
	tables, err := n.listTables(ctx, family)
	if err != nil {
		return false, err
	}
	late := n.lateChain(subnet)
	late.Rules = nil
	if _, err := late.Ensure(ctx, family, tables["filter"]); err != nil {
		return false, err
	}

	for _, c := range n.chains(subnet) {
		if !slices.Contains(tables[c.table].Chains, c.name) {
			continue
		}
		deleteJumps, err := c.deleteJumps(family, tables[c.table])
		if err != nil {
			return false, err
		}
		// The transaction empties the chain, deletes the jumps to it, and deletes the chain.
		input := fmt.Sprintf("*%s\n:%s - [0:0]\n%s-X %[2]s\nCOMMIT\n", c.table, c.name, deleteJumps)
		if err := family.Restore(ctx, input); err != nil {
			return false, err
		}
	}

	if err := n.removeMappings(ctx, family, tables["nat"], nil); err != nil {
		return false, err
	}
	filter, err := family.List(ctx, "filter")
	if err != nil {
		return false, err
	}
	if hasInstance(filter) {
		return true, nil
	}
	return false, n.removeHostPortChains(ctx, family)
}

// hasInstance reports whether the filter table has the chain of any instance.
func hasInstance(filter iptables.Table) bool {
	return slices.ContainsFunc(filter.Chains, func(name string) bool {
		return strings.HasPrefix(name, chainPrefix) && strings.HasSuffix(name, forwardSuffix)
	})
}
