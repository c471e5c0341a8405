package latechain

import (
	"cmp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// A slot is the place of a jump. A chain has at most one.
type slot struct {
	chain string
	// position is the number of the owner's rules before the jump.
	position int
}

func (s slot) compare(other slot) int {
	return cmp.Or(cmp.Compare(s.chain, other.chain), cmp.Compare(s.position, other.position))
}

// isHoldfasts reports whether a rule is a jump of any Holdfast node. Every other rule counts as the owner's.
func isHoldfasts(rule iptables.Rule) bool { return strings.HasPrefix(rule.Value("-j"), "HOLDFAST-") }

// chains has the owner's rules by the name of their chain. An empty chain has an entry too.
type chains map[string][]iptables.Rule

func ownersChains(filter iptables.Table) chains {
	all := chains(filter.ByChain())
	for name, rules := range all {
		all[name] = slices.DeleteFunc(rules, isHoldfasts)
	}
	return all
}

// slots returns the slots that keep every new connection from the catch-alls and the policy of a built-in chain, in order.
func slots(filter iptables.Table, parent string) []slot {
	all := ownersChains(filter)
	var found []slot
	visited := map[string]bool{}

	// isLast is set for a chain at whose end the policy applies.
	var visit func(name string, isLast bool)
	visit = func(name string, isLast bool) {
		if visited[name] || isReserved(name) {
			return
		}
		visited[name] = true

		rules := all[name]
		for i, rule := range rules {
			switch target := targetOf(rule); {
			case target == "RETURN" && !isLast:
				return // The chain is a list of what may pass, so its rejection of the rest is a decision.
			case !matchesAll(rule):
			case all.rejects(target), target == "RETURN":
				found = append(found, slot{name, all.startOfEnding(rules[:i], true)})
				return
			case rule.Value("-g") != "":
				visit(target, isLast)
				return
			default:
				visit(target, false) // A target that is no chain has no rules.
			}
		}
		if isLast {
			found = append(found, slot{name, all.startOfEnding(rules, filter.Policies[parent] == "DROP")})
		}
	}
	visit(parent, true)
	// ufw's stock rules send noisy ports, such as Samba's, to the policy through this chain, so that they are not logged.
	for _, program := range []string{"ufw", "ufw6"} {
		visit(program+"-skip-to-policy-"+strings.ToLower(parent), false)
	}

	slices.SortFunc(found, slot.compare)
	return found
}

// isReserved reports whether other software has set a chain aside for the owner. No rule in it is a default.
func isReserved(chain string) bool {
	return chain == "DOCKER-USER" || strings.HasPrefix(chain, "ufw-user-") || strings.HasPrefix(chain, "ufw6-user-")
}

// serves reports whether a jump in a slot has the same effect as one in the desired slot. A firewall that reloads
// empties its chains for a moment. If the jump followed that, it would then be behind the catch-all.
func (c chains) serves(present, desired slot) bool {
	if present.chain != desired.chain || present.position > desired.position {
		return false
	}
	between := c[present.chain][present.position:desired.position]
	return !slices.ContainsFunc(between, func(rule iptables.Rule) bool { return isReserved(targetOf(rule)) || c.leadsTo(rule, isDecision) })
}

// rejects reports whether a target lets no connection return, and has no rule that singles out some for rejection.
func (c chains) rejects(target string) bool {
	if isRejection(target) || isReserved(target) {
		return isRejection(target)
	}
	for _, rule := range c[target] {
		switch next := targetOf(rule); {
		case matchesAll(rule) && c.rejects(next):
			return true
		case c.leadsTo(rule, isDecision) && next != "ACCEPT" && !c.rejectsProtocol(rule):
			return false
		}
	}
	return false
}

// startOfEnding returns the position at which the last of some rules begin to prepare the rejection of what is left.
// They log it, as ufw does, or, if a catch-all follows, reject each protocol in its own way.
func (c chains) startOfEnding(rules []iptables.Rule, precedesCatchAll bool) int {
	start := len(rules)
	for i, rule := range slices.Backward(rules) {
		switch {
		case precedesCatchAll && c.rejectsProtocol(rule):
			start = i
		case c.leadsTo(rule, isDecision):
			return start
		case !namesConnections(rule) && c.leadsTo(rule, isLog):
			start = i
		}
	}
	return start
}

// rejectsProtocol reports whether a rule rejects all connections of one protocol.
func (c chains) rejectsProtocol(rule iptables.Rule) bool {
	if len(rule.Args) < 2 || rule.Args[0] != "-p" {
		return false
	}
	return matchesAll(iptables.Rule{Args: rule.Args[2:]}) && c.rejects(targetOf(rule))
}

// leadsTo reports whether a rule, or one in the chains that it jumps to, has a certain kind of target.
func (c chains) leadsTo(rule iptables.Rule, isKind func(target string) bool) bool {
	target := targetOf(rule)
	if isKind(target) {
		return true
	}
	// The kernel rejects cycles of chains. A RETURN in another chain decides nothing here.
	return slices.ContainsFunc(c[target], func(r iptables.Rule) bool { return targetOf(r) != "RETURN" && c.leadsTo(r, isKind) })
}

func targetOf(rule iptables.Rule) string { return cmp.Or(rule.Value("-j"), rule.Value("-g")) }

func isRejection(target string) bool { return target == "DROP" || target == "REJECT" }

func isLog(target string) bool { return target == "LOG" || target == "NFLOG" }

func isDecision(target string) bool {
	return isRejection(target) || slices.Contains([]string{"ACCEPT", "RETURN", "QUEUE", "NFQUEUE"}, target)
}

func namesConnections(rule iptables.Rule) bool {
	return slices.ContainsFunc(rule.Args, func(arg string) bool {
		return slices.Contains([]string{"-i", "-o", "-s", "-d", "--dport", "--dports"}, arg)
	})
}

// matchesAll reports whether a rule matches the first packet of every connection to a published port.
func matchesAll(rule iptables.Rule) bool {
	for args := rule.Args; len(args) > 1; args = args[2:] {
		isNegated := args[0] == "!" && len(args) > 2
		if isNegated {
			args = args[1:]
		}

		switch option, value := args[0], args[1]; option {
		case "-j", "-g":
			return true
		case "--comment":
		case "-m":
			if !slices.Contains([]string{"comment", "conntrack", "state", "tcp", "udp"}, value) {
				return false
			}
		case "--ctstate", "--state":
			if slices.Contains(strings.Split(value, ","), "NEW") == isNegated || strings.Contains(value, "DNAT") {
				return false
			}
		default:
			return false
		}
	}
	return false // The rule has no target.
}
