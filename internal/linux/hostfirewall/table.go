package hostfirewall

import (
	"encoding/json"
	"fmt"
	"strings"
)

// An object is a statement or an expression of libnftables-json(5).
type object = map[string]any

// A table contains the rules of an nftables table.
type table struct {
	// chains has the rules of each chain by its name. A rule is a list of statements.
	chains map[string][][]object
	// listSet returns the listing of a named "set" or "map". sets caches the elements.
	listSet func(kind, name string) string
	sets    map[string][]any
}

// A listing is the output of nft --json list.
type listing struct {
	Nftables []struct {
		Rule *struct {
			Chain string
			Expr  []any
		}
		Set, Map *struct{ Elem []any }
	}
}

func parseTable(output string, listSet func(kind, name string) string) (*table, error) {
	var l listing
	if err := json.Unmarshal([]byte(output), &l); err != nil {
		return nil, fmt.Errorf("parse the output of nft: %w", err)
	}
	t := &table{chains: map[string][][]object{}, listSet: listSet, sets: map[string][]any{}}
	for _, item := range l.Nftables {
		if item.Rule == nil {
			continue
		}
		var rule []object
		for _, statement := range item.Rule.Expr {
			o, _ := statement.(object) // nft prints a string for what it cannot express
			rule = append(rule, o)
		}
		t.chains[item.Rule.Chain] = append(t.chains[item.Rule.Chain], rule)
	}
	return t, nil
}

// elements returns the elements of an anonymous or named set or map, or else value as a list. ok is
// false if a named one cannot be read.
func (t *table) elements(kind string, value any) (elements []any, ok bool) {
	if set, ok := field(value, "set"); ok {
		return asList(set), true
	}

	name, named := strings.CutPrefix(text(value), "@")
	if !named {
		return asList(value), true
	}
	if elements, ok := t.sets[name]; ok {
		return elements, true
	}

	var l listing
	if json.Unmarshal([]byte(t.listSet(kind, name)), &l) != nil {
		return nil, false
	}
	for _, item := range l.Nftables {
		if item.Set != nil {
			elements = item.Set.Elem
		} else if item.Map != nil {
			elements = item.Map.Elem
		}
	}
	t.sets[name] = elements
	return elements, true
}

func asList(value any) []any {
	if list, ok := value.([]any); ok {
		return list
	}
	return []any{value}
}

// field returns the value at a path of keys in nested objects.
func field(value any, path ...string) (any, bool) {
	for _, key := range path {
		o, _ := value.(object)
		var ok bool
		value, ok = o[key]
		if !ok {
			return nil, false
		}
	}
	return value, true
}

// text returns the string at a path of keys, or "".
func text(value any, path ...string) string {
	value, _ = field(value, path...)
	s, _ := value.(string)
	return s
}
