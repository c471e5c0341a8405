package resourcemetrics

import (
	"bytes"
	"fmt"
	"hash/maphash"
	"strconv"
	"unsafe"
)

// A Sample is one decoded line. Its names are valid until the next call to Next.
type Sample struct {
	Series                    Series
	Container, Namespace, Pod []byte // empty if the series lacks the label, or if Expected
	Value                     float64
	TimeMillis                int64       // Unix milliseconds; 0 if absent
	Labels                    Fingerprint // zero if there are no labels
	Expected                  bool        // Labels matched the argument of Decoder.Expect
}

// A Fingerprint identifies the exact text of a label set. It is a 64-bit hash with a random
// per-process seed.
type Fingerprint struct {
	hash uint64
	size int
}

var seed = maphash.MakeSeed()

func fingerprint(labels []byte) Fingerprint {
	return Fingerprint{maphash.Bytes(seed, labels), len(labels)}
}

// isPrefixOf reports whether text starts with the labels that f identifies.
func (f Fingerprint) isPrefixOf(text []byte) bool {
	return f.size > 0 && f.size <= len(text) && fingerprint(text[:f.size]) == f
}

// A Decoder decodes one response. The zero value is ready for use. It is not safe for concurrent
// use.
type Decoder struct {
	rest     []byte
	line     int
	err      error
	invalid  int
	last     Series // the previous line's series, which the next line probably shares
	expected Fingerprint
	ignored  [seriesCount]bool
	text     []byte // buffer for unescaped label values
}

// Continue supplies further complete lines of the same response, after Next has returned false.
func (d *Decoder) Continue(data []byte) { d.rest = data }

// Ignore makes Next skip the given series without parsing them.
func (d *Decoder) Ignore(series ...Series) {
	for _, s := range series {
		d.ignored[s] = true
	}
}

// Expect predicts the labels of the following lines, by the fingerprint of an earlier sample. If a line
// has those labels, Next sets Sample.Expected instead of parsing them. The prediction applies until the
// next Expect.
func (d *Decoder) Expect(labels Fingerprint) { d.expected = labels }

// Err describes the first malformed line. Next skips malformed lines.
func (d *Decoder) Err() error { return d.err }

// Invalid returns the number of malformed lines.
func (d *Decoder) Invalid() int { return d.invalid }

// Next decodes the next sample of a known series, skipping all others. It returns false at the end
// of the data.
func (d *Decoder) Next(s *Sample) bool {
	for len(d.rest) > 0 {
		line := d.rest
		if i := bytes.IndexByte(line, '\n'); i >= 0 {
			d.rest = line[i+1:]
			line = line[:i]
		} else {
			d.rest = nil
		}
		d.line++
		line = bytes.TrimSpace(line)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		known, reason := d.sample(line, s)
		if reason != "" {
			d.invalid++
			if d.err == nil {
				d.err = fmt.Errorf("line %d of the resource metrics: %s", d.line, reason)
			}
			continue
		}
		if known {
			return true
		}
	}
	return false
}

// sample parses one line. known reports whether it belongs to a known series, and reason is set if
// it is malformed.
func (d *Decoder) sample(line []byte, s *Sample) (known bool, reason string) {
	rest, hasLastName := cutPrefix(line, families[d.last].name)
	continuesSeries := hasLastName && len(rest) > 0 && rest[0] == '{'
	if !continuesSeries {
		end := bytes.IndexAny(line, "{ \t")
		if end <= 0 {
			return false, "no value"
		}
		d.last, known = seriesOf(line[:end])
		if !known {
			return false, ""
		}
		rest = skipBlanks(line[end:])
	}

	if d.ignored[d.last] {
		return false, ""
	}
	*s = Sample{Series: d.last}
	switch {
	case d.expected.isPrefixOf(rest):
		s.Labels = d.expected
		s.Expected = true
	case len(rest) > 0 && rest[0] == '{':
		after, reason := d.labels(rest[1:], s)
		if reason != "" {
			return false, reason
		}
		s.Labels = fingerprint(rest[:len(rest)-len(after)])
	}

	rest = skipBlanks(rest[s.Labels.size:])
	if s.fastNumber(rest) {
		return true, ""
	}
	return true, s.number(rest)
}

func cutPrefix(text []byte, prefix string) (after []byte, ok bool) {
	if len(text) < len(prefix) || string(text[:len(prefix)]) != prefix {
		return nil, false
	}
	return text[len(prefix):], true
}

func skipBlanks(text []byte) []byte {
	for len(text) > 0 && isBlank(text[0]) {
		text = text[1:]
	}
	return text
}

func isBlank(c byte) bool { return c == ' ' || c == '\t' }

// number parses a value and an optional timestamp with strconv. reason is set if they are malformed.
func (s *Sample) number(text []byte) (reason string) {
	end := 0
	for end < len(text) && !isBlank(text[end]) {
		end++
	}
	var err error
	s.Value, err = strconv.ParseFloat(view(text[:end]), 64)
	if err != nil {
		return "value is not a number"
	}
	if at := skipBlanks(text[end:]); len(at) > 0 {
		s.TimeMillis, err = strconv.ParseInt(view(at), 10, 64)
		if err != nil {
			return "timestamp is not an integer"
		}
	}
	return ""
}

// view returns b as a string without copying. The string must not be retained.
func view(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

func seriesOf(name []byte) (Series, bool) {
	for s := range families {
		if string(name) == families[s].name {
			return Series(s), true
		}
	}
	return 0, false
}

// labels parses name="value" pairs up to the closing brace and returns the remainder.
func (d *Decoder) labels(rest []byte, s *Sample) (after []byte, reason string) {
	d.text = d.text[:0]
	for {
		rest = bytes.TrimLeft(rest, " \t,")
		if len(rest) == 0 {
			return nil, "unterminated label set"
		}
		if rest[0] == '}' {
			return rest[1:], ""
		}
		equals := bytes.IndexByte(rest, '=')
		if equals < 0 {
			return nil, "a label has no value"
		}
		name := bytes.TrimRight(rest[:equals], " \t")
		rest = bytes.TrimLeft(rest[equals+1:], " \t")
		if len(rest) == 0 || rest[0] != '"' {
			return nil, "unquoted label value"
		}
		value, after, ok := d.quoted(rest[1:])
		if !ok {
			return nil, "unterminated label value"
		}
		rest = after
		switch string(name) {
		case "container":
			s.Container = value
		case "namespace":
			s.Namespace = value
		case "pod":
			s.Pod = value
		}
	}
}

// quoted parses up to the closing quote. It copies only values that contain escapes.
func (d *Decoder) quoted(rest []byte) (value, after []byte, ok bool) {
	end := bytes.IndexAny(rest, `"\`)
	if end < 0 {
		return nil, nil, false
	}
	if rest[end] == '"' {
		return rest[:end], rest[end+1:], true
	}

	start := len(d.text)
	for i := 0; i < len(rest); i++ {
		switch c := rest[i]; {
		case c == '"':
			return d.text[start:len(d.text):len(d.text)], rest[i+1:], true
		case c == '\\' && i+1 < len(rest):
			i++
			if rest[i] == 'n' {
				d.text = append(d.text, '\n')
				continue
			}
			d.text = append(d.text, rest[i])
		default:
			d.text = append(d.text, c)
		}
	}
	return nil, nil, false
}
