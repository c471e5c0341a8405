package shellword

import (
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"
)

// A constant is shell text from Holdfast's source, which is printed as it is. The type is unexported, so the
// compiler accepts only an untyped constant for it.
type constant string

// A Line is a command for a person to paste into a shell. Each value in it reaches the program as one
// argument, and never as an option. Its methods return a copy.
//
// The verb %s prints the command, and %q prints it in double quotes, as it stands in a message or a remedy.
type Line struct {
	head     string // the text before "--"
	operands string // the arguments from the first that looks like an option
}

// Command returns a command that begins with fixed words, such as "holdfast start", and has args after them.
func Command(program constant, args ...string) Line {
	return Line{head: string(program)}.Arg(args...)
}

// Arg appends subcommands, operands or placeholders. If one begins with a dash, "--" precedes it.
func (l Line) Arg(args ...string) Line {
	for _, arg := range args {
		if l.operands != "" || strings.HasPrefix(arg, "-") {
			l.operands = join(l.operands, printable(arg))
		} else {
			l.head = join(l.head, printable(arg))
		}
	}
	return l
}

// Flag appends fixed options, such as "--overwrite" or "--yes -n". If the last option has a value, that follows.
// After a name that ends with "=", the value is a part of the same word.
func (l Line) Flag(name constant, value ...string) Line {
	l.head = join(l.head, string(name))
	for _, v := range value {
		if !strings.HasSuffix(string(name), "=") {
			l.head += " "
		}
		l.head += printable(v)
	}
	return l
}

// Pipe returns the command that passes the output of l to next.
func (l Line) Pipe(next Line) Line {
	next.head = l.String() + " | " + next.head
	return next
}

// String returns the command on one line.
func (l Line) String() string {
	if l.operands == "" {
		return l.head
	}
	return l.head + " -- " + l.operands
}

// Quoted returns the command in double quotes, as it stands in a message or a remedy.
func (l Line) Quoted() string { return `"` + l.String() + `"` }

// Format implements [fmt.Formatter]. Without it, %q would add backslashes, and thereby undo the quoting.
func (l Line) Format(f fmt.State, verb rune) {
	text := l.String()
	if verb == 'q' {
		text = l.Quoted()
	}
	_, _ = io.WriteString(f, text) // fmt reports a failed write to its own caller.
}

func join(text, word string) string {
	if text == "" {
		return word
	}
	return text + " " + word
}

// printable is [Quote] for a word that is copied from a screen. It writes a word as $'...' with octal escapes if the
// word has a character that a screen does not show, or could seem to end the command's double quotes and begin
// another command. A shell that predates this notation reads another word, but still a single one.
func printable(word string) string {
	isHidden := func(r rune) bool { return r == utf8.RuneError || !unicode.IsPrint(r) }
	mayImitate := strings.Contains(word, `"`) && strings.Contains(word, " ")
	if !mayImitate && !strings.ContainsFunc(word, isHidden) {
		return Quote(word)
	}

	var escaped strings.Builder
	for _, b := range []byte(word) {
		if b < ' ' || b > '~' || b == '"' || b == '\'' || b == '\\' {
			fmt.Fprintf(&escaped, `\%03o`, b)
		} else {
			escaped.WriteByte(b)
		}
	}
	return "$'" + escaped.String() + "'"
}
