package cli

import (
	"io"
	"os"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"
)

// minWidth is the narrowest terminal that text is fitted to.
const minWidth = 40

// Width returns the number of columns to which text for w is fitted: $COLUMNS, or else those of its
// terminal. It is 0 for a pipe or file, whose reader needs whole lines.
func Width(w io.Writer) int {
	columns, _ := strconv.Atoi(os.Getenv("COLUMNS")) // 0 unless it is a number
	if file, ok := w.(*os.File); ok && columns <= 0 {
		columns, _, _ = term.GetSize(int(file.Fd())) // 0 unless it is a terminal
	}
	if columns <= 0 {
		return 0
	}
	return max(columns, minWidth)
}

// Wrap breaks a line between words so that it fits width, and starts each further line with indent.
// A longer word, such as a path, is left whole. A width of 0 means no limit.
func Wrap(line, indent string, width int) string {
	if width == 0 {
		return line
	}
	var b strings.Builder
	column := 0
	hasWord := false
	for i, word := range strings.Split(line, " ") {
		length := utf8.RuneCountInString(word)
		switch {
		case hasWord && column+1+length > width:
			b.WriteString("\n" + indent)
			column = len(indent)
		case i > 0:
			b.WriteString(" ")
			column++
		}
		b.WriteString(word)
		column += length
		hasWord = hasWord || word != ""
	}
	return b.String()
}

// Truncate cuts each line of text to width, and marks the cut. A width of 0 means no limit.
func Truncate(text string, width int) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if runes := []rune(line); width > 0 && len(runes) > width {
			lines[i] = string(runes[:width-1]) + "…"
		}
	}
	return strings.Join(lines, "\n")
}
