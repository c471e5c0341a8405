package kustomize

import (
	"bytes"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"
)

// checkAliases rejects an alias that refers to a value that contains it. Kustomize would expand it until the
// stack overflows, from which a process cannot recover. If inline is set, strings may be YAML too, as patches are.
func checkAliases(data []byte, inline bool) error {
	if !bytes.Contains(data, []byte("&")) {
		return nil
	}
	var check func(n *yaml.Node, parents []*yaml.Node) error
	check = func(n *yaml.Node, parents []*yaml.Node) error {
		// A plain string parses to itself, so only a part of data is parsed again.
		if slices.Contains(parents, n.Alias) || inline && len(n.Value) < len(data) && checkAliases([]byte(n.Value), true) != nil {
			return fmt.Errorf("line %d: an alias (*name) refers to a value that contains it; remove the alias", n.Line)
		}
		parents = append(parents, n)
		for _, child := range n.Content {
			if err := check(child, parents); err != nil {
				return err
			}
		}
		return nil
	}

	decoder := yaml.NewDecoder(bytes.NewReader(data))
	var document yaml.Node
	for decoder.Decode(&document) == nil { // kustomize reports a syntax error
		if err := check(&document, nil); err != nil {
			return err
		}
	}
	return nil
}
