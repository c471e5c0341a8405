package hostfirewall

import (
	"context"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// iptablesRule accepts what the host sends to the pods of any node.
const iptablesRule = "-o hf-+ -j ACCEPT"

// checkIPTables evaluates the OUTPUT chain of either iptables backend. In INPUT and FORWARD,
// Holdfast's own chains accept the pods' traffic; [Inbound] covers the connections of other hosts.
func checkIPTables(ctx context.Context, network Network) []Block {
	var blocks []Block
	for _, subnet := range network.Subnets {
		command := iptables.FamilyOf(subnet.Addr())
		filter, err := network.Tables.List(ctx, command, "filter")
		if err != nil {
			continue // a node cannot write its own rules either, and reports that
		}
		if len(filter.Opaque) > 0 {
			continue // an unknown rule may accept anything
		}
		c := Chain{
			Family:         familyOf(subnet.Addr()),
			Table:          "filter",
			Name:           "OUTPUT",
			hook:           "output",
			dropsByDefault: filter.Policies["OUTPUT"] == "DROP",
			command:        command,
		}
		if b := translate(filter).block(c, network.flows()); len(b.Traffic) > 0 {
			b.Rules = []string{iptablesRule}
			blocks = append(blocks, b)
		}
	}
	return blocks
}

// translate expresses iptables rules as nftables statements.
func translate(from iptables.Table) *table {
	t := &table{chains: map[string][][]object{}, listSet: func(string, string) string { return "" }}
	for _, rule := range from.Rules {
		t.chains[rule.Chain] = append(t.chains[rule.Chain], translateRule(rule.Args, from.Chains))
	}
	return t
}

// plainModules are the match extensions that add no condition besides those of their options.
var plainModules = []string{"comment", "conntrack", "multiport", "state", "tcp", "udp"}

// translateRule yields an empty statement, which may or may not match, for each unknown argument.
func translateRule(args, chains []string) (statements []object) {
	for len(args) > 1 {
		op := "=="
		if args[0] == "!" && len(args) > 2 {
			op = "!="
			args = args[1:]
		}
		option := args[0]
		value := args[1]
		key, elements := translateOption(option, value)
		switch {
		case option == "-j", option == "-g":
			return append(statements, translateTarget(option, value, chains))
		case option == "--comment", option == "-m" && slices.Contains(plainModules, value):
			// These arguments add no condition.
		case key != "":
			left := object{"meta": object{"key": key}}
			statements = append(statements, object{"match": object{"op": op, "left": left, "right": elements}})
		default:
			statements = append(statements, object{})
			args = args[1:]
			continue
		}
		args = args[2:]
	}
	return statements
}

// translateOption returns the property that an option compares and the values that match, or "".
func translateOption(option, value string) (key string, elements []any) {
	switch option {
	case "-i", "-o":
		if prefix, wildcard := strings.CutSuffix(value, "+"); wildcard {
			value = prefix + "*"
		}
		return option[1:] + "ifname", []any{value}
	case "-s", "-d":
		if p, err := netip.ParsePrefix(value); err == nil {
			return option[1:] + "addr", []any{object{"prefix": object{"addr": p.Addr().String(), "len": p.Bits()}}}
		}
	case "-p":
		return "l4proto", []any{value}
	case "--ctstate", "--state":
		for state := range strings.SplitSeq(value, ",") {
			elements = append(elements, strings.ToLower(state))
		}
		return "state", elements
	case "--ctdir":
		return "direction", []any{strings.ToLower(value)}
	case "--sport", "--sports", "--dport", "--dports", "--ctorigdstport":
		for ports := range strings.SplitSeq(value, ",") {
			ends := strings.Split(ports, ":")
			first, errFirst := strconv.Atoi(ends[0])
			last, errLast := strconv.Atoi(ends[len(ends)-1])
			if errFirst != nil || errLast != nil {
				return "", nil
			}
			elements = append(elements, object{"range": []any{float64(first), float64(last)}})
		}
		return strings.TrimSuffix(option[2:], "s"), elements
	}
	return "", nil
}

func translateTarget(option, target string, chains []string) object {
	switch {
	case option == "-g":
		return object{"goto": object{"target": target}}
	case slices.Contains(chains, target):
		return object{"jump": object{"target": target}}
	case target == "NFQUEUE":
		return object{"queue": nil}
	}
	return object{strings.ToLower(target): nil} // ACCEPT, DROP, QUEUE, REJECT and RETURN are verdicts
}
