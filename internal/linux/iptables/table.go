package iptables

import (
	"net/netip"
	"slices"
	"strings"
)

// A Table is the content of one table.
type Table struct {
	// Chains are the names of the user-defined chains.
	Chains []string
	// Policies has the policy of each built-in chain, such as ACCEPT.
	Policies map[string]string
	// Rules are the rules of all chains, those of each chain in their order.
	Rules []Rule
	// Opaque names the chains that contain a rule of nftables which iptables cannot express. Of their
	// rules only the jumps and the rejections are known, and "-m nftables" stands for any conditions. Rules can be
	// inserted into them as usual, but only [Family.DeleteJumps] can delete a rule.
	Opaque []string
}

// A Rule is one rule of a chain.
type Rule struct {
	Chain string
	Args  []string
}

// Value returns the argument of an option such as "-j" or "--dport". It is empty
// if the rule lacks the option or negates it.
func (r Rule) Value(option string) string {
	i := slices.Index(r.Args, option)
	if i < 0 || i+1 == len(r.Args) {
		return ""
	}
	isNegated := i > 0 && r.Args[i-1] == "!"
	if isNegated {
		return ""
	}
	return r.Args[i+1]
}

// ByChain returns the rules of each user-defined chain, and of each built-in one that has any.
func (t Table) ByChain() map[string][]Rule {
	rules := make(map[string][]Rule, len(t.Chains))
	for _, name := range t.Chains {
		rules[name] = nil
	}
	for _, rule := range t.Rules {
		rules[rule.Chain] = append(rules[rule.Chain], rule)
	}
	return rules
}

// SameRules reports whether a listed chain contains the rules that were written to it. iptables
// lists a rule in a form of its own, so only interfaces, addresses, ports and targets are compared.
func SameRules(written []string, listed []Rule) bool {
	return slices.EqualFunc(written, listed, func(text string, have Rule) bool {
		want := Rule{Args: splitArgs(text)}
		for _, option := range []string{"-j", "-i", "-o", "--dport", "--to-destination"} {
			if want.Value(option) != have.Value(option) {
				return false
			}
		}
		return want.network("-s") == have.network("-s") && want.network("-d") == have.network("-d")
	})
}

// network returns the argument of an address option, or the zero value if it matches everything.
func (r Rule) network(option string) netip.Prefix {
	value := r.Value(option)
	if addr, err := netip.ParseAddr(value); err == nil {
		return netip.PrefixFrom(addr, addr.BitLen())
	}
	if p, err := netip.ParsePrefix(value); err == nil && p.Bits() > 0 {
		return p.Masked()
	}
	return netip.Prefix{}
}

// Parse parses the output of iptables -S.
func Parse(listing string) Table {
	t := Table{Policies: map[string]string{}}
	for line := range strings.Lines(listing) {
		switch args := splitArgs(line); {
		case len(args) < 2:
		case args[0] == "-P" && len(args) > 2:
			t.Policies[args[1]] = args[2]
		case args[0] == "-N":
			t.Chains = append(t.Chains, args[1])
		case args[0] == "-A":
			t.Rules = append(t.Rules, Rule{Chain: args[1], Args: args[2:]})
		}
	}
	return t
}

// splitArgs splits a line at spaces outside double quotes. A backslash escapes the
// next character.
func splitArgs(line string) []string {
	var args []string
	var arg strings.Builder
	inArg := false
	quoted := false
	escaped := false
	for _, r := range strings.TrimRight(line, "\n") {
		switch {
		case escaped:
			arg.WriteRune(r)
			escaped = false
		case r == '\\':
			escaped = true
			inArg = true
		case r == '"':
			quoted = !quoted
			inArg = true
		case r == ' ' && !quoted:
			if inArg {
				args = append(args, arg.String())
			}
			arg.Reset()
			inArg = false
		default:
			arg.WriteRune(r)
			inArg = true
		}
	}

	if inArg {
		args = append(args, arg.String())
	}
	return args
}
