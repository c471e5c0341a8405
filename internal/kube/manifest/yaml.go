package manifest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// A chunk is the text of one document of a file.
type chunk struct {
	data []byte
	line int // number of preceding lines in the file
	// isJSON is set if the chunk is parsed as JSON.
	isJSON bool
	// mayBeYAML is set if the chunk is parsed as YAML after it has failed to parse as JSON.
	mayBeYAML bool
	// anyTag is set if a scalar with an unknown tag is no problem.
	anyTag bool
}

// split cuts a file at its `---` lines before parsing, so that a syntax error affects only one
// document.
func split(file string, data []byte) iter.Seq[chunk] {
	if isJSONFile(file) {
		return slices.Values([]chunk{{data: data, isJSON: true}})
	}
	startsWithBracket := bytes.IndexAny(bytes.TrimSpace(data), "{[") == 0
	if startsWithBracket && !hasSeparator(data) {
		return slices.Values([]chunk{{data: data, isJSON: true, mayBeYAML: true}})
	}

	return func(yield func(chunk) bool) {
		var start, startLine, offset, line int
		for text := range bytes.Lines(data) {
			if offset > start && isSeparator(text) {
				if !yield(chunk{data: data[start:offset], line: startLine}) {
					return
				}
				start, startLine = offset, line
			}
			offset += len(text)
			line++
		}
		yield(chunk{data: data[start:], line: startLine})
	}
}

func isJSONFile(file string) bool { return strings.EqualFold(filepath.Ext(file), ".json") }

func hasSeparator(data []byte) bool {
	for line := range bytes.Lines(data) {
		if isSeparator(line) {
			return true
		}
	}
	return false
}

func isSeparator(line []byte) bool {
	rest, ok := bytes.CutPrefix(line, []byte("---"))
	if !ok {
		return false
	}
	return len(rest) == 0 || strings.IndexByte(" \t\r\n", rest[0]) >= 0
}

// tree parses the chunk. It returns a nil tree and no problems if the chunk has only comments and
// directives.
func (c chunk) tree() (*value, []Problem) {
	if c.isJSON {
		v, problems := jsonTree(c.data)
		if len(problems) == 0 || !c.mayBeYAML {
			return v, problems
		}
		// A bracket may also start YAML's flow style. JSON is tried first because it may be
		// indented with tabs.
		asYAML := chunk{data: c.data, line: c.line, anyTag: c.anyTag}
		if v, yamlProblems := asYAML.tree(); v != nil || !startsAsJSON(c.data) {
			return v, yamlProblems
		}
		return nil, problems
	}
	if c.blank() {
		return nil, nil
	}

	dec := yaml.NewDecoder(bytes.NewReader(c.data))
	var doc yaml.Node
	err := dec.Decode(&doc)
	if errors.Is(err, io.EOF) {
		return nil, nil
	}
	if err != nil {
		return nil, []Problem{c.syntaxProblem(err)}
	}
	if err := dec.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		if err == nil {
			err = errors.New("yaml: a second document without a `---` line before it")
		}
		return nil, []Problem{c.syntaxProblem(err)}
	}
	if len(doc.Content) == 0 {
		return nil, nil
	}

	b := yamlBuilder{line: c.line, anyTag: c.anyTag, consume: true}
	v := b.value(doc.Content[0], 0)
	return v, b.problems
}

// startsAsJSON reports whether the text starts with a brace and a quoted key, which suggests that
// JSON was intended.
func startsAsJSON(data []byte) bool {
	inside := bytes.TrimPrefix(bytes.TrimSpace(data), []byte("{"))
	inside = bytes.TrimSpace(inside)
	return bytes.HasPrefix(inside, []byte(`"`))
}

// blank reports whether the chunk has only white space, comments, directives and document
// markers.
func (c chunk) blank() bool {
	for line := range bytes.Lines(c.data) {
		line = bytes.TrimSpace(line)
		if isSeparator(line) || bytes.Equal(line, []byte("...")) {
			line = bytes.TrimSpace(line[3:])
		}
		if len(line) == 0 {
			continue
		}
		if line[0] != '#' && line[0] != '%' {
			return false
		}
	}
	return true
}

// textProblem converts an error of package textfile for text that follows the given line.
func textProblem(err error, line int) Problem {
	if e, ok := errors.AsType[*textfile.Error](err); ok {
		return Problem{Line: line + e.Line, Reason: ReasonSyntax, Message: e.Message, Hint: e.Hint}
	}
	return Problem{Line: line + 1, Reason: ReasonSyntax, Message: err.Error()}
}

// explain adds the likely cause to the problems of a chunk that was pasted from a
// web page. The problems themselves point elsewhere.
func (c chunk) explain(problems []Problem) []Problem {
	if len(problems) == 0 {
		return nil
	}
	if err := textfile.CheckPasted(c.data); err != nil {
		cause := textProblem(err, c.line)
		cause.Object = problems[0].Object
		return append([]Problem{cause}, problems...)
	}
	return problems
}

var (
	yamlLine      = regexp.MustCompile(`^line (\d+): `)
	unknownAnchor = regexp.MustCompile(`^unknown anchor '(.*)' referenced`)
)

// syntaxHints lists remedies for the YAML parser's most frequent errors.
var syntaxHints = []struct {
	message string
	hint    shellword.Remedy
}{
	{"mapping values are not allowed", "a value that contains \": \" needs quotes, or the indentation is wrong"},
	{"did not find expected key", "check the indentation of this line and of the one before it"},
	{"could not find expected ':'", "a key needs a colon and a space after it"},
	{"did not find expected '-' indicator", "the items of a list begin with \"- \" at the same column"},
	{"found character that cannot start any token", "a value that begins with @, ` or % needs quotes"},
	{"did not find expected alphabetic or numeric character", "a value that begins with * or & needs quotes"},
	{"found unexpected end of stream", "a quote is not closed, or the file is cut off"},
	{"unknown anchor", "an alias (*name) needs its anchor (&name) in the same document; a value that begins with * needs quotes"},
}

// syntaxProblem translates an error of the YAML parser.
func (c chunk) syntaxProblem(err error) Problem {
	msg := strings.TrimPrefix(err.Error(), "yaml: ")
	problem := Problem{Line: c.line + 1, Reason: ReasonSyntax}
	if m := yamlLine.FindStringSubmatch(msg); m != nil {
		n, _ := strconv.Atoi(m[1])
		problem.Line = c.line + n
		msg = msg[len(m[0]):]
	}
	if m := unknownAnchor.FindStringSubmatch(msg); m != nil {
		// The name may be an unquoted password, so the alias is identified by its line.
		before, _, _ := bytes.Cut(c.data, []byte("*"+m[1]))
		problem.Line = c.line + 1 + bytes.Count(before, []byte("\n"))
		msg = "unknown anchor"
	}
	problem.Message = "not valid YAML: " + msg
	for _, h := range syntaxHints {
		if strings.Contains(msg, h.message) {
			problem.Hint = h.hint
		}
	}
	if n := textfile.TabIndented(c.data); n > 0 {
		problem.Line = c.line + n
		problem.Hint = "indent with spaces, not with a tab"
	}
	return problem
}

// yamlBuilder converts YAML nodes to values. It expands aliases and merge keys, and resolves
// scalars as kubectl does.
type yamlBuilder struct {
	line     int          // number of preceding lines in the file
	anyTag   bool         // see chunk.anyTag
	consume  bool         // remove the items of sequences once they are built, so that a long List is not in memory twice
	open     []*yaml.Node // anchors whose value is being built
	inAlias  int          // depth of alias expansion
	aliased  int          // values built inside aliases
	stop     bool         // a limit was exceeded, which is the last of the problems
	problems []Problem
}

func (b *yamlBuilder) report(n *yaml.Node, message string, hint shellword.Remedy) {
	if b.stop {
		return
	}
	b.problems = append(b.problems, Problem{
		Line: b.line + n.Line, Column: n.Column, Reason: ReasonSyntax, Message: message, Hint: hint,
	})
}

func (b *yamlBuilder) value(n *yaml.Node, depth int) *value {
	v := &value{line: b.line + n.Line, col: n.Column}
	b.checkLimits(n, depth)
	if b.stop {
		return v
	}
	if n.Anchor != "" {
		b.open = append(b.open, n)
		defer func() { b.open = b.open[:len(b.open)-1] }()
	}
	switch n.Kind {
	case yaml.AliasNode:
		b.inAlias++
		c := *b.value(n.Alias, depth+1)
		b.inAlias--
		// Problems are reported where the alias is used, not at its anchor.
		c.line = v.line
		c.col = v.col
		return &c
	case yaml.MappingNode:
		v.shape = mapping
		b.members(v, n, depth)
	case yaml.SequenceNode:
		v.shape = sequence
		for i, c := range n.Content {
			v.items = append(v.items, b.value(c, depth+1))
			if b.consume && len(b.open) == 0 { // An alias may visit the content of an anchor again.
				n.Content[i] = nil
			}
		}
	case yaml.ScalarNode:
		b.scalar(v, n)
	case yaml.DocumentNode:
	}
	return v
}

// checkLimits stops the build at excessive nesting or alias expansion, and at alias cycles.
func (b *yamlBuilder) checkLimits(n *yaml.Node, depth int) {
	if b.inAlias > 0 {
		b.aliased += 1 + len(n.Value)>>10
	}
	switch {
	case b.stop:
	case depth > maxDepth:
		b.report(n, fmt.Sprintf("nested deeper than %d levels", maxDepth), "flatten it")
		b.stop = true
	case b.aliased > maxAliased:
		b.report(n, fmt.Sprintf("aliases (*name) expand to more than %d values", maxAliased), "write fewer of them")
		b.stop = true
	case n.Kind == yaml.AliasNode && slices.Contains(b.open, n.Alias):
		b.report(n, "the alias refers to a value that contains it", "remove the alias")
		b.stop = true
	}
}

// members fills a mapping. The mapping's own keys override merged ones, regardless of the merge
// key's position.
func (b *yamlBuilder) members(v *value, n *yaml.Node, depth int) {
	var merges []*yaml.Node
	for i := 0; i+1 < len(n.Content); i += 2 {
		k := n.Content[i]
		c := n.Content[i+1]
		if k.Kind == yaml.AliasNode {
			k = k.Alias
		}
		switch {
		case k.Kind != yaml.ScalarNode:
			b.report(k, "a key must be a string", "templates such as {{ .Values.x }} are not expanded; render them first")
			b.value(n.Content[i], depth+1) // the limits apply to the invalid entry too
			b.value(c, depth+1)
		case k.ShortTag() == "!!merge":
			merges = append(merges, c)
		default:
			content := b.value(c, depth+1)
			v.add(member{name: k.Value, line: b.line + k.Line, col: k.Column, value: content})
		}
	}
	for _, m := range merges {
		b.merge(v, m, depth)
	}
}

func (b *yamlBuilder) merge(v *value, n *yaml.Node, depth int) {
	from := b.value(n, depth+1)
	sources := []*value{from}
	if from.shape == sequence {
		sources = from.items
	}
	for _, s := range sources {
		if s.shape != mapping {
			b.report(n, "a merge key (<<) requires a mapping", "")
			return
		}
		for _, f := range s.fields {
			if v.get(f.name) == nil {
				v.add(f)
			}
		}
	}
}

// booleans are the YAML 1.1 spellings that kubectl accepts besides true and false.
var booleans = map[string]bool{
	"y": true, "Y": true, "yes": true, "Yes": true, "YES": true, "on": true, "On": true, "ON": true,
	"n": false, "N": false, "no": false, "No": false, "NO": false, "off": false, "Off": false, "OFF": false,
}

func (b *yamlBuilder) scalar(v *value, n *yaml.Node) {
	v.text = n.Value
	plain := n.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle|yaml.LiteralStyle|yaml.FoldedStyle) == 0
	switch tag := n.ShortTag(); tag {
	case "!!null":
	case "!!str", "!!timestamp":
		v.data = n.Value
		bare := plain && n.Style&yaml.TaggedStyle == 0
		if word, ok := booleans[n.Value]; ok && bare {
			v.data = word
		}
	case "!!bool", "!!int", "!!float":
		var data any
		if err := n.Decode(&data); err != nil {
			b.report(n, "not valid YAML: the value is not a "+tag, "remove the tag")
			return
		}
		v.data = b.jsonScalar(n, data)
	default:
		if !b.anyTag {
			// The message omits the tag, which may be an unquoted password.
			b.report(n, "this tag (!name) is not supported", "write a plain value; one that begins with ! needs quotes")
		}
	}
}

// jsonScalar converts a decoded scalar to one of the types of value.data.
func (b *yamlBuilder) jsonScalar(n *yaml.Node, data any) any {
	switch t := data.(type) {
	case int:
		return int64(t)
	case float64:
		if math.IsInf(t, 0) || math.IsNaN(t) {
			b.report(n, "the number "+n.Value+" has no JSON form", "write a finite number, or quotes around text")
			return nil
		}
		return t
	case bool, int64, uint64, string:
		return t
	default:
		b.report(n, "not a value that JSON can represent", "")
		return nil
	}
}
