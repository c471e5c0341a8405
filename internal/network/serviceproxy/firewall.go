package serviceproxy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// tableNames is also the order of writing: a port that gains an endpoint is
// translated before it stops being rejected.
var tableNames = []string{"nat", "filter"}

// hooks are the jumps from the built-in chains to the proxy's chains. A hook is identified by its target.
var hooks = []struct {
	builtin string
	target  chain
}{
	{"PREROUTING", natPrerouting},
	{"OUTPUT", natOutput},
	{"POSTROUTING", natPostrouting},
	{"INPUT", filterInput},
	{"OUTPUT", filterOutput},
	{"FORWARD", filterForward},
}

// unknownRules stands for the rules of a chain that exists but must be rewritten.
var unknownRules = []string{"?"}

// A firewall tracks the state of the proxy's chains in the kernel.
type firewall struct {
	network Network
	applied ruleset
	// misplaced has the hooks that are missing or in the wrong place, with the
	// number of jumps to delete before a new jump is inserted.
	misplaced map[chain]int
	// opaque has the hooks whose jumps iptables cannot delete.
	opaque map[chain]bool
}

func (n Network) listTables(ctx context.Context, cache *iptables.Cache) (map[string]iptables.Table, error) {
	tables := map[string]iptables.Table{}
	for _, name := range tableNames {
		table, err := cache.List(ctx, n.family(), name)
		if err != nil {
			return nil, err
		}
		tables[name] = table
	}
	return tables, nil
}

// observe corrects the tracked state from a listing, and reports whether another
// process has changed what was applied.
func (f *firewall) observe(tables map[string]iptables.Table) (damaged bool) {
	found := ruleset{}
	for name, table := range tables {
		for full, listed := range table.ByChain() {
			short, ok := strings.CutPrefix(full, f.network.chainPrefix())
			if !ok {
				continue
			}
			c := chain{name, short}
			if rules, ok := f.applied[c]; ok && iptables.SameRules(rules, listed) {
				found[c] = rules
			} else {
				found[c] = unknownRules
			}
		}
	}

	f.misplaced = map[chain]int{}
	f.opaque = map[chain]bool{}
	for _, hook := range hooks {
		f.opaque[hook.target] = slices.Contains(tables[hook.target.table].Opaque, hook.builtin)
		if count, shadowed := f.findHook(tables[hook.target.table], hook.builtin, hook.target); count != 1 || shadowed {
			f.misplaced[hook.target] = count
		}
	}

	differs := len(f.misplaced) > 0 || !maps.EqualFunc(found, f.applied, slices.Equal)
	damaged = len(f.applied) > 0 && differs
	f.applied = found
	return damaged
}

// findHook counts the jumps from a built-in chain to target. shadowed is whether an earlier
// rule would take the packets of the first jump. These rules would:
//   - podnet's rule, which accepts all that pods send;
//   - an administrator's rule that accepts all that the host sends to the bridge;
//   - kube-proxy's rule, because kube-proxy may have the same Service range;
//   - the rules for published ports, because a published port 53 would capture cluster DNS.
func (f *firewall) findHook(table iptables.Table, builtin string, target chain) (count int, shadowed bool) {
	shadows := []string{instancePrefix + f.network.ID + "-FWD"}
	if target.table == "nat" {
		shadows = []string{"KUBE-SERVICES", "CNI-HOSTPORT-DNAT", "DOCKER"}
	}

	for _, rule := range table.Rules {
		if rule.Chain != builtin {
			continue
		}
		to := rule.Value("-j")
		isUnconditional := len(rule.Args) == 2 // The rule consists of "-j CHAIN".
		if to == f.network.chainPrefix()+target.name && isUnconditional {
			count++
			continue
		}

		matchesBridges := target == filterOutput && rule.Value("-o") == "hf-+"
		takesPackets := slices.Contains(shadows, to) || matchesBridges
		if count == 0 && takesPackets {
			shadowed = true
		}
	}
	return count, shadowed
}

// apply changes the kernel's chains to desired. An empty desired also removes the
// hooks. After an error, observe must be called before the next apply.
func (f *firewall) apply(ctx context.Context, desired ruleset) error {
	if err := f.deleteOpaqueJumps(desired); err != nil {
		return err
	}
	if input := f.plan(desired); input != "" {
		if err := f.network.family().Restore(ctx, input); err != nil {
			f.applied = nil
			return err
		}
	}
	f.applied = desired
	f.misplaced = map[chain]int{}
	return nil
}

// deleteOpaqueJumps deletes the jumps that the plan would delete but iptables cannot.
func (f *firewall) deleteOpaqueJumps(desired ruleset) error {
	for _, hook := range hooks {
		_, misplaced := f.misplaced[hook.target]
		_, isDesired := desired[hook.target]
		isRetained := isDesired && !misplaced
		if isRetained || !f.opaque[hook.target] {
			continue
		}
		if err := f.network.family().DeleteJumps(hook.target.table, hook.builtin, f.network.chainPrefix()+hook.target.name); err != nil {
			return err
		}
		f.misplaced[hook.target] = 0
	}
	return nil
}

// plan returns the input for iptables-restore that leads from the applied chains
// to desired, or "" if they are equal.
func (f *firewall) plan(desired ruleset) string {
	var changed []chain
	for c, rules := range desired {
		if applied, ok := f.applied[c]; !ok || !slices.Equal(rules, applied) {
			changed = append(changed, c)
		}
	}

	for c := range f.applied {
		if _, ok := desired[c]; !ok {
			changed = append(changed, c)
		}
	}
	slices.SortFunc(changed, func(a, b chain) int { return cmp.Compare(a.name, b.name) })

	var input strings.Builder
	prefix := f.network.chainPrefix()
	for _, table := range tableNames {
		var declare, write, remove strings.Builder
		for _, c := range changed {
			if c.table != table {
				continue
			}
			fmt.Fprintf(&declare, ":%s%s - [0:0]\n", prefix, c.name)
			rules, ok := desired[c]
			if !ok {
				fmt.Fprintf(&remove, "-X %s%s\n", prefix, c.name)
			}
			for _, rule := range rules {
				fmt.Fprintf(&write, "-A %s%s %s\n", prefix, c.name, rule)
			}
		}
		write.WriteString(f.planHooks(table, desired))
		if declare.Len()+write.Len() > 0 {
			fmt.Fprintf(&input, "*%s\n%s%s%sCOMMIT\n", table, &declare, &write, &remove)
		}
	}
	return input.String()
}

// planHooks returns the commands that move, add or delete the hooks of one table.
func (f *firewall) planHooks(table string, desired ruleset) string {
	var commands strings.Builder
	for _, hook := range hooks {
		if hook.target.table != table {
			continue
		}
		jump := f.network.jump(hook.target)
		count, misplaced := f.misplaced[hook.target]
		_, isDesired := desired[hook.target]
		if !misplaced {
			if isDesired {
				continue
			}
			count = 1 // The hook is in place, but no longer desired.
		}
		deletion := fmt.Sprintf("-D %s %s\n", hook.builtin, jump)
		commands.WriteString(strings.Repeat(deletion, count))
		if isDesired {
			fmt.Fprintf(&commands, "-I %s 1 %s\n", hook.builtin, jump)
		}
	}
	return commands.String()
}

// Remove deletes the rules and the route of a network's Services. ServiceRange
// need not be set. It must not overlap with a Proxy's Run.
func Remove(ctx context.Context, network Network) error {
	if err := network.removeRoute(); err != nil {
		return fmt.Errorf("remove the route to Services: %w", err)
	}
	for _, c := range network.lateChains(nil) {
		c.Rules = nil
		if err := network.ensureLateChain(ctx, nil, c); err != nil {
			return fmt.Errorf("remove the rules of Services: %w", err)
		}
	}

	tables, err := network.listTables(ctx, nil)
	if err == nil {
		f := firewall{network: network}
		f.observe(tables)
		err = f.apply(ctx, nil)
	}
	if err != nil {
		return fmt.Errorf("remove the rules of Services: %w", err)
	}
	return nil
}
