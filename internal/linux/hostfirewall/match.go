package hostfirewall

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// A truth is a value of three-valued logic, in which min is "and" and max is "or".
type truth int

const (
	no truth = iota
	maybe
	yes
)

func truthOf(b bool) truth {
	if b {
		return yes
	}
	return no
}

// match evaluates a match statement.
func (e evaluation) match(m any) truth {
	left, _ := field(m, "left")
	right, _ := field(m, "right")
	if !e.hasHeader(left) {
		return no
	}
	op := text(m, "op")
	if op != "==" && op != "in" && op != "!=" {
		return maybe
	}

	elements, ok := e.elements("set", right)
	if !ok {
		return maybe
	}
	found := no
	for _, element := range elements {
		found = max(found, e.equals(left, element))
	}

	if op == "!=" {
		return yes - found // This swaps yes and no, and leaves maybe unchanged.
	}
	return found
}

// namesBridge reports whether a match that is true selects the packet by the bridge's name.
func (e evaluation) namesBridge(m any) bool {
	if text(m, "op") == "!=" {
		return false
	}
	key := text(m, "left", "meta", "key")
	namesInput := strings.HasPrefix(key, "iif") && e.in == e.bridge
	namesOutput := strings.HasPrefix(key, "oif") && e.out == e.bridge
	return namesInput || namesOutput
}

// exclusiveHeaders are the headers of network and transport protocols. A packet has only two of them:
// those of its own protocols.
var exclusiveHeaders = []string{"ip", "ip6", "tcp", "udp", "udplite", "sctp", "dccp", "icmp", "icmpv6", "igmp", "esp", "ah", "gre"}

// hasHeader is false if an expression reads a header that the packet lacks.
func (p packet) hasHeader(expression any) bool {
	if operands, ok := field(expression, "&"); ok {
		return !slices.ContainsFunc(asList(operands), func(operand any) bool { return !p.hasHeader(operand) })
	}
	header := text(expression, "payload", "protocol")
	return header == p.network || header == p.protocol || !slices.Contains(exclusiveHeaders, header)
}

// equals compares an expression's value for the packet with a constant, a prefix or a range.
func (p packet) equals(expression, element any) truth {
	if value, ok := field(element, "elem", "val"); ok {
		element = value
	}
	if parts, ok := field(expression, "concat"); ok {
		values, _ := field(element, "concat")
		return p.equalsAll(asList(parts), asList(values))
	}
	if !p.hasHeader(expression) {
		return no
	}

	// An expression has only one of these forms, so the other two strings are empty.
	key := text(expression, "meta", "key") + text(expression, "payload", "field") + text(expression, "ct", "key")
	switch key {
	case "iif", "iifname":
		return matchInterface(p.in, element)
	case "oif", "oifname":
		return matchInterface(p.out, element)
	case "saddr":
		return matchAddress(p.source, element)
	case "daddr":
		return matchAddress(p.destination, element)
	case "dport":
		return matchPort(p.port, element)
	case "ctorigdstport":
		return matchPort(p.originalPort, element)
	case "sport":
		if p.established {
			return maybe
		}
		return matchPort(ephemeralPort, element)
	default:
		names, known := p.names(key)
		if name, ok := element.(string); ok && known {
			return truthOf(slices.Contains(names, name))
		}
		return maybe
	}
}

func (p packet) equalsAll(expressions, elements []any) truth {
	if len(expressions) != len(elements) {
		return maybe
	}
	all := yes
	for i, expression := range expressions {
		all = min(all, p.equals(expression, elements[i]))
	}
	return all
}

// names returns the symbolic constants that match the packet for a key, such as "tcp" for "l4proto".
// known is false if the packet does not determine them.
func (p packet) names(key string) (names []string, known bool) {
	switch key {
	case "l4proto", "protocol", "nexthdr": // "meta protocol" is the network protocol
		return []string{p.protocol, p.network}, true
	case "nfproto":
		return []string{map[string]string{"ip": "ipv4", "ip6": "ipv6"}[p.network]}, true
	case "pkttype":
		return []string{"host", "unicast"}, true
	case "state":
		if p.established {
			return []string{"established"}, true
		}
		if p.dnat {
			return []string{"new", "dnat"}, true // iptables counts a translation as a state
		}
		return []string{"new"}, true
	case "direction":
		return []string{"original"}, !p.established
	case "status":
		if p.dnat {
			return []string{"dnat"}, true
		}
		return nil, !p.established
	}
	return nil, false
}

func matchInterface(name string, element any) truth {
	pattern, ok := element.(string)
	if !ok {
		return maybe
	}
	prefix, wildcard := strings.CutSuffix(pattern, "*")
	matchesPrefix := wildcard && strings.HasPrefix(name, prefix)
	return truthOf(name == pattern || matchesPrefix)
}

func matchAddress(addr netip.Addr, element any) truth {
	if !addr.IsValid() {
		return maybe
	}
	if bits, ok := field(element, "prefix", "len"); ok {
		prefix, err := netip.ParsePrefix(fmt.Sprint(text(element, "prefix", "addr"), "/", bits))
		if err != nil {
			return maybe
		}
		return truthOf(prefix.Contains(addr))
	}

	low, high := bounds(element)
	first, errFirst := netip.ParseAddr(text(low))
	last, errLast := netip.ParseAddr(text(high))
	if errFirst != nil || errLast != nil {
		return maybe
	}
	return truthOf(first.Compare(addr) <= 0 && addr.Compare(last) <= 0)
}

func matchPort(port int, element any) truth {
	low, high := bounds(element)
	first, okFirst := low.(float64)
	last, okLast := high.(float64)
	if port == 0 || !okFirst || !okLast {
		return maybe
	}
	return truthOf(first <= float64(port) && float64(port) <= last)
}

// bounds returns the ends of a range, or a single value twice.
func bounds(element any) (low, high any) {
	if ends, _ := field(element, "range"); len(asList(ends)) == 2 {
		return asList(ends)[0], asList(ends)[1]
	}
	return element, element
}
