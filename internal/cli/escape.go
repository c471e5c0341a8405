package cli

import (
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// Escape returns the writer through which commands print text. It escapes everything that a
// terminal would interpret, except line breaks and tabs, because the text may quote a pod's author,
// a file name or a server. Each Write must consist of whole characters.
//
// Container output, JSON, YAML and archives must not pass through it.
func Escape(w io.Writer) io.Writer { return escaper{w} }

type escaper struct{ w io.Writer }

func (e escaper) Write(p []byte) (int, error) {
	if _, err := io.WriteString(e.w, escape(string(p), "\n\t")); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Visible escapes s as Escape does, and its line breaks and tabs too, so that s cannot forge a line
// or a column.
func Visible(s string) string { return escape(s, "") }

// WithRemedy formats a problem on one line, and its remedy, if there is one, on the next. Both may quote a less
// privileged user, who must not be able to forge a remedy with a line break.
func WithRemedy(problem string, remedy shellword.Remedy) string {
	if remedy == "" {
		return Visible(problem)
	}
	return Visible(problem) + "\n  Remedy: " + Visible(string(remedy))
}

// PrintError writes the error with which a command failed.
func PrintError(w io.Writer, err error) {
	fmt.Fprintf(Escape(w), "Error: %v\n", err)
}

// escape rewrites control characters, bidirectional overrides and invalid UTF-8 in Go's notation,
// except the characters in allowed.
func escape(s, allowed string) string {
	var b strings.Builder
	b.Grow(len(s))
	for s != "" {
		r, size := utf8.DecodeRuneInString(s)
		text := s[:size]
		s = s[size:]
		// Invalid UTF-8 is escaped too, because the byte 0x9b starts a control sequence on an 8-bit terminal.
		invalid := r == utf8.RuneError && size == 1
		isControl := unicode.In(r, unicode.Cc, unicode.Bidi_Control) && !strings.ContainsRune(allowed, r)
		if invalid || isControl {
			text = strings.Trim(strconv.Quote(text), `"`)
		}
		b.WriteString(text)
	}
	return b.String()
}

// LogText returns a line of a container's output as plain text. It removes the colours, makes other
// control characters visible, and replaces each tab character by the string tab.
func LogText(line, tab string) string {
	cells := strings.Split(colourSequence.ReplaceAllString(line, ""), "\t")
	for i := range cells {
		cells[i] = Visible(cells[i])
	}
	return strings.Join(cells, tab)
}

var colourSequence = regexp.MustCompile("\x1b\\[[0-9;]*m")
