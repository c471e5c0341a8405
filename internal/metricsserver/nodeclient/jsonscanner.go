package nodeclient

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
)

// scannerReadBytes is the initial size of a jsonScanner's buffer.
const scannerReadBytes = 4 << 10

// A jsonScanner reads selected values from a stream of JSON. It buffers only the current token.
//
// It checks only the values that the caller reads, and treats commas and colons as white space. null is
// accepted in place of any value. After the first error, every method returns a zero value.
type jsonScanner struct {
	body   io.Reader
	buffer []byte
	offset int // the first unread byte of buffer
	// isUnread is set while the caller has not begun to read the value of the current member.
	isUnread bool
	// err is the first error. It is io.EOF if the stream has ended early.
	err error
}

// The classes of bytes outside strings.
const (
	literalByte = iota // a part of a number, true, false or null
	separatorByte
	delimiterByte
)

var byteClasses = [256]uint8{
	' ': separatorByte, '\t': separatorByte, '\r': separatorByte, '\n': separatorByte, ',': separatorByte, ':': separatorByte,
	'"': delimiterByte, '{': delimiterByte, '}': delimiterByte, '[': delimiterByte, ']': delimiterByte,
}

// fail records err unless there is an earlier error, and ends the scan.
func (s *jsonScanner) fail(err error) {
	if s.err == nil {
		s.err = err
	}
	s.offset = len(s.buffer)
}

// fill appends to the unread bytes, and reports whether it succeeded. It invalidates earlier tokens.
func (s *jsonScanner) fill() bool {
	if s.err != nil {
		return false
	}
	unread := copy(s.buffer, s.buffer[s.offset:])
	s.buffer = slices.Grow(s.buffer[:unread], max(scannerReadBytes-unread, 1))
	s.offset = 0

	n, err := io.ReadAtLeast(s.body, s.buffer[unread:cap(s.buffer)], 1)
	s.buffer = s.buffer[:unread+n]
	if err != nil {
		s.fail(err)
	}
	return err == nil
}

// peek advances to the next token and returns its first byte.
func (s *jsonScanner) peek() byte {
	s.isUnread = false
	for {
		for i, c := range s.buffer[s.offset:] {
			if byteClasses[c] != separatorByte {
				s.offset += i
				return c
			}
		}
		s.offset = len(s.buffer)
		if !s.fill() {
			return 0
		}
	}
}

// literal consumes the number or keyword that peek has found.
func (s *jsonScanner) literal() []byte {
	for size := 0; ; {
		unread := s.buffer[s.offset:]
		for ; size < len(unread); size++ {
			if byteClasses[unread[size]] != literalByte {
				s.offset += size
				return unread[:size]
			}
		}
		if !s.fill() {
			return nil
		}
	}
}

// quoted consumes the string that peek has found, and returns its content with any escapes.
func (s *jsonScanner) quoted() []byte {
	s.offset++
	for size := 0; ; {
		unread := s.buffer[s.offset:]
		for ; size < len(unread); size++ {
			switch unread[size] {
			case '"':
				s.offset += size + 1
				return unread[:size]
			case '\\':
				size++
			}
		}
		if !s.fill() {
			return nil
		}
	}
}

// skip consumes one value of any type.
func (s *jsonScanner) skip() {
	for depth := 0; s.err == nil; {
		switch c := s.peek(); c {
		case '"':
			s.quoted()
		case '{', '[':
			s.offset++
			depth++
		case '}', ']':
			s.offset++
			depth--
			if depth < 0 {
				s.fail(fmt.Errorf("found %q in place of a value", c))
			}
		default:
			s.literal()
		}
		if depth == 0 {
			return
		}
	}
}

// expect reports whether the next value begins with the byte first. Otherwise it consumes null, or fails.
func (s *jsonScanner) expect(first byte) bool {
	c := s.peek()
	if c != first && string(s.literal()) != "null" {
		s.fail(fmt.Errorf("found %q in place of %q", c, first))
	}
	return c == first
}

// closes consumes the byte last if it is next. It also returns true after an error.
func (s *jsonScanner) closes(last byte) bool {
	if s.peek() == last {
		s.offset++
		return true
	}
	return s.err != nil
}

// members yields the keys of an object, without resolving escapes. A key is valid until its value is read. A
// value that the caller does not read is skipped.
func (s *jsonScanner) members(yield func(key []byte) bool) {
	if !s.expect('{') {
		return
	}
	s.offset++
	for !s.closes('}') {
		if c := s.buffer[s.offset]; c != '"' {
			s.fail(fmt.Errorf("found %q in place of a key", c))
			return
		}
		s.isUnread = true
		if !yield(s.quoted()) {
			return
		}
		if s.isUnread {
			s.skip()
		}
	}
}

// elements yields before each element of an array. The caller must read the element.
func (s *jsonScanner) elements(yield func() bool) {
	if !s.expect('[') {
		return
	}
	s.offset++
	for !s.closes(']') {
		if !yield() {
			return
		}
	}
}

// text reads a string. Invalid UTF-8 is replaced, so that one name does not fail a whole response.
func (s *jsonScanner) text() string {
	if !s.expect('"') {
		return ""
	}
	content := s.quoted()
	if bytes.IndexByte(content, '\\') < 0 {
		return strings.ToValidUTF8(string(content), "\uFFFD")
	}
	var text string
	if err := json.Unmarshal(fmt.Appendf(nil, `"%s"`, content), &text); err != nil {
		s.fail(err)
	}
	return text
}

// time reads a time in the format of RFC 3339.
func (s *jsonScanner) time() (t time.Time) {
	if !s.expect('"') {
		return t
	}
	if err := t.UnmarshalText(s.quoted()); err != nil {
		s.fail(err)
	}
	return t
}

// unsigned reads an integer that is not negative. ok is false for null.
func (s *jsonScanner) unsigned() (n uint64, ok bool) {
	s.peek()
	text := s.literal()
	if string(text) == "null" {
		return 0, false
	}
	n, err := strconv.ParseUint(string(text), 10, 64)
	if err != nil {
		s.fail(err)
	}
	return n, err == nil
}

// float reads a number.
func (s *jsonScanner) float() float64 {
	s.peek()
	text := s.literal()
	if string(text) == "null" {
		return 0
	}
	n, err := strconv.ParseFloat(string(text), 64)
	if err != nil {
		s.fail(err)
	}
	return n
}
