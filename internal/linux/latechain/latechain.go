// Package latechain places a chain that accepts connections behind the owner's rules in a built-in chain of iptables.
//
// A rule such as "-i eth1 -j DROP" is a decision about some connections, and must hold. A default policy, or a
// catch-all such as a final "-j REJECT", is only what happens to the connections that no rule has mentioned. So the
// jump to a late chain goes between the two:
//
//	-A FORWARD -j DOCKER-USER
//	-A FORWARD -i eth1 -j DROP
//	-A FORWARD -j HOLDFAST-ID-ADMIT
//	-A FORWARD -j REJECT
//
// The owner's rules stay where they are, so a change inside their chains, as by ufw or fail2ban, applies immediately.
// If one of those chains has both kinds of rules, it gets a jump too. A catch-all is not final, and so holds, if it is
// in DOCKER-USER or among ufw's user rules, or follows a RETURN in its chain.
//
// The package has no state. If another process changes the table after its listing, a jump can be misplaced until the
// next call, so callers repeat the call after every change.
package latechain

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// A Chain is a chain of the filter table that comes after the owner's rules.
type Chain struct {
	// Name starts with "HOLDFAST-", and Parent is INPUT or FORWARD.
	Name, Parent string
	// Rules are in the syntax of iptables. They must accept no packet of another built-in chain, because the owner's
	// chains can be shared. Without rules, the chain does not exist.
	Rules []string
}

// Ensure creates, repairs or removes the chain and its jumps, given a listing of the filter table.
func (c Chain) Ensure(ctx context.Context, family iptables.Family, filter iptables.Table) (changed bool, err error) {
	listed, exists := filter.ByChain()[c.Name]
	if !exists && len(c.Rules) == 0 {
		return false, nil
	}

	var desired []slot
	if len(c.Rules) > 0 {
		desired = slots(filter, c.Parent)
	}
	present := c.jumps(filter)
	isPlaced := slices.EqualFunc(present, desired, ownersChains(filter).serves)
	if exists && len(c.Rules) > 0 && isPlaced && iptables.SameRules(c.Rules, listed) {
		return false, nil
	}

	commands := []string{fmt.Sprintf(":%s - [0:0]", c.Name)}
	for _, rule := range c.Rules {
		commands = append(commands, fmt.Sprintf("-A %s %s", c.Name, rule))
	}
	if !isPlaced {
		for _, s := range present {
			if !slices.Contains(filter.Opaque, s.chain) {
				commands = append(commands, fmt.Sprintf("-D %s -j %s", s.chain, c.Name))
			} else if err := family.DeleteJumps("filter", s.chain, c.Name); err != nil {
				return true, err
			}
		}
		for _, s := range desired {
			commands = append(commands, c.insertion(filter, s))
		}
	}
	if len(c.Rules) == 0 {
		commands = append(commands, "-X "+c.Name)
	}
	return true, family.Restore(ctx, "*filter\n"+strings.Join(commands, "\n")+"\nCOMMIT\n")
}

func (c Chain) isJump(rule iptables.Rule) bool {
	return slices.Equal(rule.Args, []string{"-j", c.Name})
}

// jumps returns the slots that have a jump to the chain, in order.
func (c Chain) jumps(filter iptables.Table) []slot {
	var found []slot
	seen := map[string]int{} // the number of the owner's rules, by chain
	for _, rule := range filter.Rules {
		if c.isJump(rule) {
			found = append(found, slot{rule.Chain, seen[rule.Chain]})
		} else if !isHoldfasts(rule) {
			seen[rule.Chain]++
		}
	}
	slices.SortFunc(found, slot.compare)
	return found
}

// insertion returns the command that adds a jump to a chain that has none. The jump goes directly before the owner's
// next rule, and so behind Holdfast's other rules.
func (c Chain) insertion(filter iptables.Table, s slot) string {
	number, seen := 0, 0
	for _, rule := range filter.Rules {
		if rule.Chain != s.chain || c.isJump(rule) {
			continue
		}
		number++
		if isHoldfasts(rule) {
			continue
		}
		if seen == s.position {
			return fmt.Sprintf("-I %s %d -j %s", s.chain, number, c.Name)
		}
		seen++
	}
	return fmt.Sprintf("-A %s -j %s", s.chain, c.Name)
}

// OwnersView returns the filter table as a connection sees it that a late chain of parent accepts: without Holdfast's
// rules, and with a rule that accepts it in the place of each jump.
func OwnersView(filter iptables.Table, parent string) iptables.Table {
	chains := ownersChains(filter)
	for _, s := range slots(filter, parent) {
		chains[s.chain] = slices.Insert(chains[s.chain], s.position, iptables.Rule{Chain: s.chain, Args: []string{"-j", "ACCEPT"}})
	}

	filter.Rules = nil
	for _, rules := range chains {
		filter.Rules = append(filter.Rules, rules...)
	}
	return filter
}
