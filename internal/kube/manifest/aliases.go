package manifest

import (
	"bytes"

	"go.yaml.in/yaml/v3"
)

// CheckAliases returns a problem if the aliases of a YAML text form a cycle or exceed their limit. It also checks
// the text's strings, which may be YAML too. Other errors are ignored.
func CheckAliases(file string, text []byte) []Problem {
	if !bytes.Contains(text, []byte("&")) {
		return nil
	}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	var document yaml.Node
	for decoder.Decode(&document) == nil {
		var b yamlBuilder
		for _, root := range document.Content {
			b.value(root, 0)
		}
		if b.stop {
			problem := b.problems[len(b.problems)-1]
			problem.File = file
			return []Problem{problem}
		}
		if problems := checkStrings(file, &document, len(text)); problems != nil {
			return problems
		}
	}
	return nil
}

// checkStrings checks the strings in and below n that are shorter than size. A plain string parses to itself.
func checkStrings(file string, n *yaml.Node, size int) []Problem {
	if len(n.Value) < size {
		if problems := CheckAliases(file, []byte(n.Value)); problems != nil {
			problems[0].Line, problems[0].Column = n.Line, n.Column
			return problems
		}
	}
	for _, child := range n.Content {
		if problems := checkStrings(file, child, size); problems != nil {
			return problems
		}
	}
	return nil
}
