package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

const (
	maxDepth   = 100    // levels of nesting; the API has about a dozen
	maxAliased = 10_000 // values that aliases may expand to in one document; each KiB of a string adds one
)

// shape is the structural type of a value.
type shape int

const (
	scalar shape = iota
	mapping
	sequence
)

// A value is one node of a document: JSON data and its source position.
type value struct {
	shape     shape
	line, col int

	// A scalar has these fields.
	data any    // nil, bool, int64, uint64, float64 or string
	text string // the source text

	// A mapping has these fields.
	fields   []member       // one occurrence of each key: the first, until keepLast
	repeated []member       // the other occurrences
	index    map[string]int // the position of each key in fields
	json     []byte         // the source text, if that is JSON

	// A sequence has this field.
	items []*value
}

// A member is one key of a mapping.
type member struct {
	name      string
	line, col int
	value     *value
}

func (v *value) isNull() bool { return v.shape == scalar && v.data == nil }

// get returns the value of a key, or nil.
func (v *value) get(name string) *value {
	if v == nil || v.shape != mapping {
		return nil
	}
	if i, ok := v.index[name]; ok {
		return v.fields[i].value
	}
	return nil
}

// str returns the text of a key's value, or "".
func (v *value) str(name string) string {
	if c := v.get(name); c != nil {
		s, _ := c.data.(string)
		return s
	}
	return ""
}

// describe names the value for a message: `the number 8080`, `a list`.
func (v *value) describe() string {
	if v.shape != scalar || v.data == nil {
		return v.describeKind()
	}
	text := v.text
	if _, ok := v.data.(string); ok {
		text = strconv.Quote(shorten(v.text, 40))
	}
	_, kind, _ := strings.Cut(v.describeKind(), " ")
	return "the " + kind + " " + text
}

// describeKind names the value's type without revealing the value.
func (v *value) describeKind() string {
	switch v.shape {
	case mapping:
		return "a mapping"
	case sequence:
		return "a list"
	case scalar:
	}
	switch v.data.(type) {
	case nil:
		return "nothing"
	case bool:
		return "a boolean"
	case string:
		return "a string"
	default:
		return "a number"
	}
}

// generic returns the value as encoding/json would decode it, except that integers stay exact.
func (v *value) generic() any {
	switch v.shape {
	case mapping:
		m := make(map[string]any, len(v.fields))
		for _, f := range v.fields {
			m[f.name] = f.value.generic()
		}
		return m
	case sequence:
		s := make([]any, len(v.items))
		for i, item := range v.items {
			s[i] = item.generic()
		}
		return s
	case scalar:
	}
	return v.data
}

// A position is where a value is written. For a mapping entry it is the position of the key. A valid document
// keeps its positions instead of its values, which take four times the memory.
type position struct {
	step      string // the value's key or index
	line, col int32
	below     []position // sorted by step
}

func newPosition(step string, line, col int, v *value) position {
	p := position{step, int32(line), int32(col), make([]position, 0, len(v.fields)+len(v.items))}
	for _, m := range v.fields {
		p.below = append(p.below, newPosition(m.name, m.line, m.col, m.value))
	}
	for i, item := range v.items {
		p.below = append(p.below, newPosition(strconv.Itoa(i), item.line, item.col, item))
	}
	slices.SortFunc(p.below, func(a, b position) int { return strings.Compare(a.step, b.step) })
	return p
}

func (v *value) positions() *position { return new(newPosition("", v.line, v.col, v)) }

// locate returns the position of a field path, or of the nearest enclosing value that is present.
func (p *position) locate(path string) (line, col int) {
	for _, step := range pathSteps(path) {
		i, ok := slices.BinarySearchFunc(p.below, step, func(c position, step string) int { return strings.Compare(c.step, step) })
		if !ok {
			break
		}
		p = &p.below[i]
	}
	return int(p.line), int(p.col)
}

// pathSteps splits `a.b[0].c[some.key]` into a, b, 0, c, some.key.
func pathSteps(path string) []string {
	var steps []string
	for path != "" {
		switch path[0] {
		case '.':
			path = path[1:]
		case '[':
			step, rest, ok := strings.Cut(path[1:], "]")
			if !ok {
				return append(steps, step)
			}
			steps = append(steps, step)
			path = rest
		default:
			end := strings.IndexAny(path, ".[")
			if end < 0 {
				end = len(path)
			}
			steps = append(steps, path[:end])
			path = path[end:]
		}
	}
	return steps
}

// child returns the path of a key below path.
func child(path, name string) string {
	switch {
	case strings.ContainsAny(name, ".[]/"):
		return path + "[" + name + "]"
	case path == "":
		return name
	default:
		return path + "." + name
	}
}

// index returns the path of an item of the list at path.
func index(path string, i int) string { return fmt.Sprintf("%s[%d]", path, i) }

func shorten(s string, limit int) string {
	r := []rune(s)
	if len(r) <= limit {
		return s
	}
	return string(r[:limit]) + "…"
}

// jsonTree parses exactly one JSON value. A comment, a trailing comma or a second value is a
// problem.
func jsonTree(data []byte) (*value, []Problem) {
	b := jsonBuilder{data: data, dec: json.NewDecoder(bytes.NewReader(data))}
	b.dec.UseNumber()
	v, err := b.value(0)
	if err == nil && len(bytes.TrimSpace(data[b.dec.InputOffset():])) == 0 {
		return v, nil
	}

	// The text of the decoder's errors depends on the Go release, and may quote a part of a secret.
	at := b.nextOffset()
	var cause string
	_, isSyntax := errors.AsType[*json.SyntaxError](err)
	switch {
	case err == nil:
		cause = "text after the JSON value"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), isSyntax && at == int64(len(data)):
		cause = "unexpected end of input"
	case isSyntax:
		cause = "invalid character"
	default:
		cause = err.Error()
	}
	line, col := b.position(at)
	return nil, []Problem{{
		Line: line, Column: col, Reason: ReasonSyntax,
		Message: "not valid JSON: " + cause, Hint: jsonHint(data[:at], data[at:]),
	}}
}

// jsonHint returns the remedy for an error between before and after.
func jsonHint(before, after []byte) shellword.Remedy {
	startsWith := func(chars string) bool { return len(after) > 0 && strings.IndexByte(chars, after[0]) >= 0 }
	switch {
	case startsWith("/#"):
		return "JSON has no comments; remove them, or use YAML"
	case startsWith("}]") && bytes.HasSuffix(bytes.TrimSpace(before), []byte(",")):
		return "remove the trailing comma"
	default:
		return "check brackets, commas and quotes near this line"
	}
}

// jsonBuilder builds a tree from JSON tokens.
type jsonBuilder struct {
	data []byte
	dec  *json.Decoder
	// Before the offset counted, data has this many lineBreaks, and the last line begins at lineStart.
	counted, lineBreaks, lineStart int
}

// position returns the position of an offset, which must not be less than in the previous call.
func (b *jsonBuilder) position(offset int64) (line, col int) {
	for ; b.counted < int(offset); b.counted++ {
		if b.data[b.counted] == '\n' {
			b.lineBreaks++
			b.lineStart = b.counted + 1
		}
	}
	return b.lineBreaks + 1, int(offset) - b.lineStart + 1
}

// next returns the position at which the next token starts.
func (b *jsonBuilder) next() (line, col int) { return b.position(b.nextOffset()) }

func (b *jsonBuilder) nextOffset() int64 {
	off := b.dec.InputOffset()
	for off < int64(len(b.data)) && strings.IndexByte(" \t\r\n,:", b.data[off]) >= 0 {
		off++
	}
	return off
}

func (b *jsonBuilder) value(depth int) (*value, error) {
	if depth > maxDepth {
		return nil, fmt.Errorf("nested deeper than %d levels", maxDepth)
	}
	line, col := b.next()
	tok, err := b.dec.Token()
	if err != nil {
		return nil, err
	}
	v := &value{line: line, col: col}
	switch t := tok.(type) {
	case json.Delim:
		if t == '{' {
			v.shape = mapping
			start := b.dec.InputOffset() - 1
			err := b.members(v, depth)
			v.json = b.data[start:b.dec.InputOffset()]
			return v, err
		}
		v.shape = sequence
		return v, b.elements(v, depth)
	case json.Number:
		v.text = t.String()
		v.data, err = number(v.text)
		return v, err
	case string:
		v.text = t
		v.data = t
	case bool:
		v.text = strconv.FormatBool(t)
		v.data = t
	}
	return v, nil
}

func (b *jsonBuilder) members(v *value, depth int) error {
	for b.dec.More() {
		line, col := b.next()
		tok, err := b.dec.Token()
		if err != nil {
			return err
		}
		name, _ := tok.(string) // the decoder allows only string keys
		c, err := b.value(depth + 1)
		if err != nil {
			return err
		}
		v.add(member{name, line, col, c})
	}
	_, err := b.dec.Token()
	return err
}

func (b *jsonBuilder) elements(v *value, depth int) error {
	for b.dec.More() {
		c, err := b.value(depth + 1)
		if err != nil {
			return err
		}
		v.items = append(v.items, c)
	}
	_, err := b.dec.Token()
	return err
}

// add appends a member. A repeated key is set aside and reported once its path is known.
func (v *value) add(m member) {
	if _, ok := v.index[m.name]; ok {
		v.repeated = append(v.repeated, m)
		return
	}
	if v.index == nil {
		v.index = map[string]int{}
	}
	v.index[m.name] = len(v.fields)
	v.fields = append(v.fields, m)
}

// number returns the exact integer, or the nearest float.
func number(text string) (any, error) {
	if i, err := strconv.ParseInt(text, 10, 64); err == nil {
		return i, nil
	}
	if u, err := strconv.ParseUint(text, 10, 64); err == nil {
		return u, nil
	}
	f, err := strconv.ParseFloat(text, 64)
	finite := !math.IsInf(f, 0) && !math.IsNaN(f)
	if err != nil || !finite {
		return nil, errors.New("the number is out of range")
	}
	return f, nil
}
