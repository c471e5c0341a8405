package resourcemetrics

import (
	"bytes"
	"fmt"
	"hash/maphash"
	"strconv"
	"unsafe"
)

// A Sample is one line that was read. Its names are good until the next call of Next.
type Sample struct {
	Series                    Series
	Container, Namespace, Pod []byte // empty where the series has none, or if Expected
	Value                     float64
	TimeMillis                int64       // since 1970; 0: it says none
	Labels                    Fingerprint // zero if it has none
	Expected                  bool        // Labels is what Decoder.Expect was given
}

// A Fingerprint stands for a set of labels as it was written. It is a hash of 64 bits with a
// seed that is secret to the process.
type Fingerprint struct {
	hash uint64
	size int
}

var seed = maphash.MakeSeed()

func fingerprint(labels []byte) Fingerprint {
	return Fingerprint{maphash.Bytes(seed, labels), len(labels)}
}

// begins reports whether text begins with the labels that f stands for.
func (f Fingerprint) begins(text []byte) bool {
	return f.size > 0 && f.size <= len(text) && fingerprint(text[:f.size]) == f
}

// A Decoder reads the series of one answer. The zero Decoder is ready for Reset; it
// is for one goroutine.
type Decoder struct {
	rest     []byte
	line     int
	err      error
	invalid  int
	last     Series // of the line before, and so most likely of the next
	expected Fingerprint
	ignored  [seriesCount]bool
	text     []byte // what escapes were taken out of
}

// Reset has the decoder read data, which must not change until the last Next.
func (d *Decoder) Reset(data []byte) { *d = Decoder{rest: data, text: d.text[:0]} }

// Continue gives the decoder more whole lines of the same answer, once Next has returned false.
func (d *Decoder) Continue(data []byte) { d.rest = data }

// Ignore has Next pass over some metrics without parsing them, until the next Reset.
func (d *Decoder) Ignore(series ...Series) {
	for _, s := range series {
		d.ignored[s] = true
	}
}

// Expect has Next recognize the labels of an earlier sample in place of parsing them.
// It holds until the next Expect or Reset.
func (d *Decoder) Expect(labels Fingerprint) { d.expected = labels }

// Err describes the first line that was no Prometheus text. Next passes over such lines.
func (d *Decoder) Err() error { return d.err }

// Invalid counts the lines that were no Prometheus text.
func (d *Decoder) Invalid() int { return d.invalid }

// Next reads on to the next sample of the metrics that are known here, and passes over
// all others. It returns false at the end.
func (d *Decoder) Next(s *Sample) bool {
	for len(d.rest) > 0 {
		line := d.rest
		if i := bytes.IndexByte(line, '\n'); i >= 0 {
			line, d.rest = line[:i], line[i+1:]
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
			if d.invalid++; d.err == nil {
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

// sample reads one line. known is whether its metric is one of ours; reason says what
// is wrong with it.
func (d *Decoder) sample(line []byte, s *Sample) (known bool, reason string) {
	rest, same := cutPrefix(line, families[d.last].name)
	if !same || len(rest) == 0 || rest[0] != '{' {
		end := bytes.IndexAny(line, "{ \t")
		if end <= 0 {
			return false, "no value"
		}
		if d.last, known = seriesOf(line[:end]); !known {
			return false, ""
		}
		rest = skipBlanks(line[end:])
	}
	if d.ignored[d.last] {
		return false, ""
	}
	*s = Sample{Series: d.last}
	switch {
	case d.expected.begins(rest):
		s.Labels, s.Expected = d.expected, true
	case len(rest) > 0 && rest[0] == '{':
		after, reason := d.labels(rest[1:], s)
		if reason != "" {
			return false, reason
		}
		s.Labels = fingerprint(rest[:len(rest)-len(after)])
	}
	if rest = skipBlanks(rest[s.Labels.size:]); s.usualNumber(rest) {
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

func (s *Sample) number(text []byte) (reason string) {
	end := 0
	for end < len(text) && !isBlank(text[end]) {
		end++
	}
	var err error
	if s.Value, err = strconv.ParseFloat(view(text[:end]), 64); err != nil {
		return "its value is no number"
	}
	if at := skipBlanks(text[end:]); len(at) > 0 {
		if s.TimeMillis, err = strconv.ParseInt(view(at), 10, 64); err != nil {
			return "its time is no number of milliseconds"
		}
	}
	return ""
}

// view is a string of the bytes themselves, for a call that does not keep it.
func view(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

func seriesOf(name []byte) (Series, bool) {
	for s := range families {
		if string(name) == families[s].name {
			return Series(s), true
		}
	}
	return 0, false
}

// labels reads name="value" pairs up to the closing brace, and returns what follows.
func (d *Decoder) labels(rest []byte, s *Sample) (after []byte, reason string) {
	d.text = d.text[:0]
	for {
		rest = bytes.TrimLeft(rest, " \t,")
		if len(rest) == 0 {
			return nil, "its labels have no end"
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
			return nil, "a label's value has no quotes"
		}
		value, after, ok := d.quoted(rest[1:])
		if !ok {
			return nil, "a label's value has no end"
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

// quoted reads up to the closing quotation mark. Only what has escapes is copied.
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
