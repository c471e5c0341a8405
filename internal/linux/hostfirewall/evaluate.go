package hostfirewall

import "slices"

// An outcome is the set of things that may happen to a packet. A packet that has none is dropped.
type outcome uint8

const (
	accepted  outcome = 1 << iota
	returned          // to the calling chain
	continued         // with the next rule
)

// An evaluation follows one packet through a table. Where it cannot tell whether a rule matches,
// it follows both paths, so it errs only towards accepting.
type evaluation struct {
	*table
	packet
	visited map[string]outcome // by chain
}

// drops reports whether a base chain certainly drops the packet.
func (t *table) drops(c Chain, p packet) bool {
	o := evaluation{t, p, map[string]outcome{}}.chain(c.Name)
	return o&accepted == 0 && (o&returned == 0 || c.dropsByDefault)
}

func (e evaluation) chain(name string) (o outcome) {
	if o, ok := e.visited[name]; ok {
		return o
	}
	e.visited[name] = accepted // the kernel rejects cycles
	defer func() { e.visited[name] = o }()
	for _, rule := range e.chains[name] {
		result := e.rule(rule)
		o |= result &^ continued
		if result&continued == 0 || o&accepted != 0 {
			return o
		}
	}
	return o | returned
}

// inertStatements neither end a rule nor decide on a packet.
var inertStatements = []string{"counter", "log", "mangle", "notrack", "set", "flow", "ct helper", "ct timeout", "ct expectation"}

func (e evaluation) rule(statements []object) (o outcome) {
	dropping := len(statements) > 0 && isDrop(statements[len(statements)-1])
	deliberate := false
	for _, s := range statements {
		if m, ok := s["match"]; ok {
			// Block lists are not worth loading: they do not list pods.
			if right := text(m, "right"); dropping && len(right) > 0 && right[0] == '@' {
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
		if isDrop(s) && deliberate && o == 0 {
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

// verdict returns false for a statement that is not a verdict.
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
