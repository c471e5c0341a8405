package manifest

import (
	"bytes"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// abridge returns a YAML document in which spaces replace most entries of long collections. The rest keeps its lines
// and columns, and has the same problems and the same significant keys.
//
// The YAML library cannot stream, so abridge parses a prefix that grows by step bytes, and cuts entries out of it after
// each step. The library thus decides where entries begin and whether they are valid. A prefix that does not
// parse only stays uncut.
func abridge(text []byte, step int) []byte {
	var cuts []span
	var prefix []byte
	for end := step; end < len(text); end += max(step, len(prefix)/2) {
		separator := bytes.IndexAny(text[end:], "\n,")
		if separator < 0 {
			break
		}
		end += separator + 1

		prefix = prefix[:0]
		from := 0
		for _, cut := range cuts {
			prefix = append(prefix, text[from:cut.start]...)
			from = cut.end
		}
		prefix = append(append(prefix, text[from:end]...), '\n')

		if root := parsePrefix(prefix); root != nil {
			cuts = findCuts(text[:end], cuts, root)
		}
	}
	return blankOut(text, cuts)
}

// A span is a range of bytes, without its end.
type span struct{ start, end int }

func isLineBreak(r rune) bool { return r == '\n' || r == '\u0085' || r == '\u2028' || r == '\u2029' }

func blankOut(text []byte, cuts []span) []byte {
	if len(cuts) == 0 {
		return text
	}
	result := make([]byte, 0, len(text))
	from := 0
	for _, cut := range cuts {
		result = append(result, text[from:cut.start]...)
		for _, r := range string(text[cut.start:cut.end]) {
			if !isLineBreak(r) {
				r = ' '
			}
			result = utf8.AppendRune(result, r)
		}
		from = cut.end
	}
	return append(result, text[from:]...)
}

// parsePrefix returns the root of the beginning of a document, or nil.
func parsePrefix(prefix []byte) *yaml.Node {
	for _, ending := range [][]byte{guessEnding(prefix), nil} {
		var doc yaml.Node
		if yaml.Unmarshal(append(prefix, ending...), &doc) == nil && len(doc.Content) > 0 {
			return doc.Content[0]
		}
	}
	return nil
}

// guessEnding returns the quote and the brackets that seem to be missing at the end of a prefix.
func guessEnding(prefix []byte) []byte {
	const openers, closers = `[{"'`, `]}"'`
	missing := []byte{'\n'}
	previous := byte('\n') // the last character other than a space
	for i := 0; i < len(prefix); i++ {
		c, innermost := prefix[i], missing[len(missing)-1]
		opener := strings.IndexByte(openers, c)
		switch {
		case c == innermost && len(missing) > 1:
			missing = missing[:len(missing)-1]
		case c == '\\' && innermost == '"':
			i++
		case innermost == '"' || innermost == '\'' || innermost == '\n' && len(missing) > 1:
		case c == '#' && (previous == '\n' || prefix[i-1] == ' '):
			missing = append(missing, '\n')
		case c == '[' || c == '{' || opener >= 0 && strings.IndexByte("\n:-,[{'", previous) >= 0:
			missing = append(missing, closers[opener])
		}
		if c != ' ' && c != '\t' {
			previous = c
		}
	}
	slices.Reverse(missing)
	return missing
}

// A cutter walks through the nodes of a prefix and, in step with them, through the text.
type cutter struct {
	text []byte
	// earlier are the cuts that the prefix does not have, from offset on. cuts are all those before offset.
	earlier, cuts []span
	// offset is a position in the text. line and column are the same position in the prefix.
	offset, line, column int

	// reported has the line and column of each node whose problem the user will see.
	reported map[[2]int]bool
	// aliases counts down the aliases and merge keys that must stay.
	aliases int
}

// findCuts adds to the cuts of text. root is the result of parsing text without them.
func findCuts(text []byte, cuts []span, root *yaml.Node) []span {
	c := cutter{text: text, earlier: cuts, line: 1, column: 1, reported: map[[2]int]bool{}, aliases: len(text)}
	var b yamlBuilder
	b.value(root, 0)
	for _, p := range b.problems[:min(len(b.problems), maxFileProblems+1)] {
		c.reported[[2]int{p.Line, p.Column}] = true
	}
	if b.stop {
		c.aliases = 2 * maxAliased // enough to exceed the limit at the same place
	}
	c.visit(root)
	return append(c.cuts, c.earlier...)
}

// visit cuts entries out of a node. It reports whether the node must stay, because it has a problem or a reference.
func (c *cutter) visit(n *yaml.Node) (mustStay bool) {
	if n.Anchor != "" {
		return true // uncut, because its size counts wherever an alias expands it
	}
	if n.Kind == yaml.AliasNode {
		c.aliases--
		return c.aliases >= 0
	}
	mustStay = c.reported[[2]int{n.Line, n.Column}]
	width := 1
	if n.Kind == yaml.MappingNode {
		width = 2
	}

	// The first and the last entry keep the collection's position and its end. The last may be incomplete.
	last := len(n.Content)/width - 1
	significant := significantEntries(n, width)
	previous, previousColumn := -1, 0 // the start of the previous entry, if that can be cut
	for i := range last + 1 {
		entry := n.Content[i*width : (i+1)*width]
		start := c.seek(entry[0])
		isAligned := entry[0].Column == previousColumn || n.Style&yaml.FlowStyle != 0
		if previous >= 0 && start >= 0 && isAligned && i < last {
			c.cut(span{previous, start})
		}

		stays := c.visitEntry(entry)
		mustStay = mustStay || stays
		previous, previousColumn = start, entry[0].Column
		// The spaces of a cut would become a part of a block scalar before it.
		if i == 0 || stays || significant[i] || significant[i-1] {
			previous = -1
		}
	}
	return mustStay
}

// visitEntry visits an item of a sequence, or a key and its value.
func (c *cutter) visitEntry(entry []*yaml.Node) (mustStay bool) {
	if len(entry) == 1 {
		return c.visit(entry[0])
	}
	if key := entry[0]; key.Kind != yaml.ScalarNode || key.ShortTag() == "!!merge" {
		c.aliases--
		return c.aliases >= 0 || hasAnchor(key) || hasAnchor(entry[1])
	}
	keyStays, valueStays := c.visit(entry[0]), c.visit(entry[1])
	return keyStays || valueStays
}

func hasAnchor(n *yaml.Node) bool { return n.Anchor != "" || slices.ContainsFunc(n.Content, hasAnchor) }

// significantEntries returns the indexes of the entries that stay as long as their collection does.
func significantEntries(n *yaml.Node, width int) map[int]bool {
	if len(n.Content) == 0 {
		return nil
	}
	indexes := map[int]bool{}
	for _, matches := range []func(*yaml.Node) bool{resemblesManifest, isComposeService, isImageKey} {
		if i := slices.IndexFunc(n.Content, matches); i >= 0 {
			indexes[i/width] = true
		}
	}
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		if isSignificant(n.Content[i].Value) {
			indexes[i/2] = true
		}
	}
	return indexes
}

// seek advances to the node that begins an entry, and returns its offset. It returns -1 if a cut cannot begin or end
// there, because the node has no text or is an explicit key.
func (c *cutter) seek(n *yaml.Node) int {
	if n.Kind == yaml.ScalarNode && n.Value == "" && n.Style == 0 {
		return -1
	}
	for c.offset < len(c.text) && (c.line < n.Line || c.line == n.Line && c.column < n.Column) {
		r, size := utf8.DecodeRune(c.text[c.offset:])
		c.offset += size
		c.column++
		if isLineBreak(r) {
			c.line++
			c.column = 1
		}
		if len(c.earlier) > 0 && c.earlier[0].start == c.offset {
			c.cut(c.earlier[0])
			c.offset = c.earlier[0].end
			c.earlier = c.earlier[1:]
		}
	}
	isExplicit := bytes.HasSuffix(bytes.TrimRight(c.text[:c.offset], " \t"), []byte("?"))
	if c.line != n.Line || c.column != n.Column || isExplicit {
		return -1
	}
	return c.offset
}

// cut adds a cut, which replaces those that it contains or touches.
func (c *cutter) cut(s span) {
	for len(c.cuts) > 0 && c.cuts[len(c.cuts)-1].end >= s.start {
		s.start = min(s.start, c.cuts[len(c.cuts)-1].start)
		c.cuts = c.cuts[:len(c.cuts)-1]
	}
	c.cuts = append(c.cuts, s)
}
