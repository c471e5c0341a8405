package hostfirewall

import "slices"

// An outcome is the set of things that may happen to a packet. The empty set means that the packet is
// certainly dropped.
type outcome uint8

const (
	accepted  outcome = 1 << iota
	returned          // The packet returns to the calling chain.
	continued         // The packet continues with the next rule.
)

// An evaluation follows one packet through a table. Where it cannot tell whether a rule matches,
// it follows both paths, so it errs only towards accepting.
type evaluation struct {
	*table
	packet
	visited map[string]outcome // by chain
	// dropping has, for each chain that certainly drops the packet, the index of the rule that ends its evaluation.
	dropping map[string]int
}

func (t *table) evaluate(p packet) evaluation {
	return evaluation{t, p, map[string]outcome{}, map[string]int{}}
}

// A position identifies a rule.
type position struct {
	chain string
	index int
}

// lastDrop reports whether the rules of a chain certainly drop the packet. at is the innermost rule with a condition
// among those that lead to the last drop, or else that drop.
func (t *table) lastDrop(chain string, p packet) (at position, isDropped bool) {
	e := t.evaluate(p)
	if e.chain(chain) != 0 {
		return position{}, false
	}
	hasCondition := false
	for chain != "" {
		index := e.dropping[chain]
		rule := t.chains[chain][index]
		if len(rule) > 1 || !hasCondition {
			at, hasCondition = position{chain, index}, len(rule) > 1
		}
		verdict := rule[len(rule)-1]
		chain = text(verdict, "jump", "target") + text(verdict, "goto", "target")
	}
	return at, true
}

// drops reports whether a base chain certainly drops the packet.
func (t *table) drops(c Chain, p packet) bool {
	o := t.evaluate(p).chain(c.Name)
	mayBeAccepted := o&accepted != 0
	mayReachPolicy := o&returned != 0
	return !mayBeAccepted && (!mayReachPolicy || c.dropsByDefault)
}

// chain returns what the rules of a chain may do with the packet.
func (e evaluation) chain(name string) (o outcome) {
	if o, ok := e.visited[name]; ok {
		return o
	}
	// This provisional result ends the recursion in a cycle of chains, although the kernel rejects cycles.
	e.visited[name] = accepted
	defer func() { e.visited[name] = o }()
	for i, rule := range e.chains[name] {
		result := e.rule(rule)
		o |= result &^ continued
		if result == 0 {
			e.dropping[name] = i
		}
		if result&continued == 0 || o&accepted != 0 {
			return o
		}
	}
	return o | returned
}

// inertStatements neither end a rule nor decide on a packet.
var inertStatements = []string{"counter", "log", "mangle", "notrack", "set", "flow", "ct helper", "ct timeout", "ct expectation"}

// rule returns what one rule may do with the packet. A rule that names the bridge and certainly drops
// the packet does so on purpose. Its outcome is accepted, so that Check does not report it.
func (e evaluation) rule(statements []object) (o outcome) {
	dropping := len(statements) > 0 && isDrop(statements[len(statements)-1])
	deliberate := false
	for _, s := range statements {
		if m, ok := s["match"]; ok {
			// A named set in a rule that drops is a block list. It is not worth loading: it does not list pods.
			right := text(m, "right")
			isNamedSet := len(right) > 0 && right[0] == '@'
			if dropping && isNamedSet {
				return continued
			}
			switch e.match(m) {
			case no:
				return continued
			case maybe:
				o |= continued
			case yes:
				deliberate = deliberate || e.namesBridge(m)
			}
			continue
		}
		if vmap, ok := s["vmap"]; ok {
			return o | e.verdictMap(vmap)
		}
		certainlyMatches := o == 0
		if isDrop(s) && deliberate && certainlyMatches {
			return accepted
		}
		if result, ok := e.verdict(s); ok {
			return o | result
		}
		isInert := slices.ContainsFunc(inertStatements, func(name string) bool {
			_, ok := s[name]
			return ok
		})
		if !isInert {
			o |= continued // a condition such as a rate limit
		}
	}
	return continued
}

func isDrop(statement any) bool {
	_, drop := field(statement, "drop")
	_, reject := field(statement, "reject")
	return drop || reject
}

// verdict returns the outcome of a verdict statement, such as accept or jump. It returns false for any
// other statement.
func (e evaluation) verdict(statement any) (outcome, bool) {
	if isDrop(statement) {
		return 0, true
	}
	if target := text(statement, "goto", "target"); target != "" {
		return e.chain(target), true
	}
	if target := text(statement, "jump", "target"); target != "" {
		o := e.chain(target)
		if o&returned != 0 {
			o = o&^returned | continued
		}
		return o, true
	}

	for name, o := range map[string]outcome{"accept": accepted, "queue": accepted, "return": returned, "continue": continued} {
		if _, ok := field(statement, name); ok {
			return o, true
		}
	}
	return 0, false
}

// verdictMap returns the outcome of a vmap statement, which selects a verdict by a property of the
// packet. A map that cannot be read counts as accepting.
func (e evaluation) verdictMap(vmap any) (o outcome) {
	key, _ := field(vmap, "key")
	data, _ := field(vmap, "data")
	entries, ok := e.elements("map", data)
	if !ok {
		return accepted
	}

	for _, entry := range entries {
		pair := asList(entry)
		if len(pair) != 2 {
			return accepted
		}
		matches := e.equals(key, pair[0])
		if matches == no {
			continue
		}
		result, _ := e.verdict(pair[1])
		o |= result
		if matches == yes {
			return o
		}
	}
	return o | continued
}
