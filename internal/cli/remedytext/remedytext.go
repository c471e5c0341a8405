// Package remedytext finds the commands in a problem's remedy, so that the terminal and the dashboard can show
// them ready to copy.
//
// A remedy is one line. A command in it is a program with arguments, in double quotes and in the notation of
// [shellword.Line]. Free text in its sentences cannot imitate a command ([shellword.Remedyf]).
// What has any other shell syntax is text.
//
// Everything here is a pure function.
package remedytext

import (
	"regexp"
	"slices"
	"strings"
)

// A Part is a command, or the text between two commands.
type Part struct {
	Text      string
	IsCommand bool
}

const (
	// program matches a name or an absolute path. It has no colon, unlike a setting such as "pinImages: true".
	program = `[a-z/][\w./-]*`
	// word matches an argument: plain, in single quotes, or both.
	word = `(?:[\w@%+=:,./-]|\$?'[^'\pC]*'|\\['\\])+`
	// operator matches the syntax that joins commands, the placeholder of find, and the negation of test.
	operator = `\||&&|\{\}|!`
)

var commandPattern = regexp.MustCompile(`"(` + program + `(?: (?:` + word + `|` + operator + `))+)"`)

// Split separates the commands in a remedy from the text around them. The first and the last part are text.
func Split(remedy string) []Part {
	var parts []Part
	done := 0
	for _, match := range commandPattern.FindAllStringSubmatchIndex(remedy, -1) {
		parts = append(parts, Part{Text: remedy[done:match[0]]}, Part{Text: remedy[match[2]:match[3]], IsCommand: true})
		done = match[1]
	}
	return append(parts, Part{Text: remedy[done:]})
}

// Lines returns a remedy that lists steps, as in `run "a b", "c d"`, as lines in which each command stands alone. The
// line breaks replace the commas and semicolons after the commands. It returns nil for any other remedy, whose
// commands are parts of its sentences.
func Lines(remedy string) []Part {
	parts := Split(remedy)
	if !slices.Contains(parts, Part{Text: ", "}) {
		return nil
	}
	var lines []Part
	for _, part := range parts {
		if !part.IsCommand {
			part.Text = strings.TrimSpace(strings.TrimLeft(part.Text, ",;"))
		}
		if part.Text != "" {
			lines = append(lines, part)
		}
	}
	return lines
}
