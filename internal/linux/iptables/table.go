package iptables

import (
	"slices"
	"strings"
)

// A Table is the content of one table.
type Table struct {
	// Chains are the names of the user-defined chains.
	Chains []string
	// Rules are the rules of all chains, those of each chain in their order.
	Rules []Rule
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
	if i < 0 || i+1 == len(r.Args) || i > 0 && r.Args[i-1] == "!" {
		return ""
	}
	return r.Args[i+1]
}

// Parse parses the output of iptables -S.
func Parse(listing string) Table {
	var t Table
	for line := range strings.Lines(listing) {
		switch args := splitArgs(line); {
		case len(args) < 2:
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
	inArg, quoted, escaped := false, false, false
	for _, r := range strings.TrimRight(line, "\n") {
		switch {
		case escaped:
			arg.WriteRune(r)
			escaped = false
		case r == '\\':
			escaped, inArg = true, true
		case r == '"':
			quoted, inArg = !quoted, true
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
