// Package remedytext finds the commands in a problem's remedy, so that the terminal and the dashboard can show
// them ready to copy. In JSON a remedy stays one line, with its commands in double quotes.
//
// Everything here is a pure function.
package remedytext

import (
	"regexp"
	"strings"
)

// A Part is a command, or the text between two commands.
type Part struct {
	Text      string
	IsCommand bool
}

const (
	// commandStart matches the first word of a command, and the space after it.
	commandStart = `(?:holdfast|holdfast-guard|kubectl|chmod|cp|docker|echo|git|journalctl|kill|mkdir|modprobe|mount|sops|sudo|sysctl|systemctl|tar) `
	// arguments matches the rest of a command in double quotes. Inside its single quotes, a double quote does not end it.
	arguments = `(?:\\.|'[^']*'|[^"'\\])*`
)

// commandPattern matches a command in double quotes (group 1), or an unquoted command that ends the remedy (group 2).
var commandPattern = regexp.MustCompile(`"(` + commandStart + arguments + `)"|run: (` + commandStart + `.*)$`)

// Split separates the commands in a remedy from the text around them.
func Split(remedy string) []Part {
	var parts []Part
	done := 0
	for _, match := range commandPattern.FindAllStringSubmatchIndex(remedy, -1) {
		textEnd, start, end := match[0], match[2], match[3]
		if start < 0 { // The command is unquoted.
			textEnd, start, end = match[4], match[4], match[5]
		}
		parts = append(parts, Part{Text: remedy[done:textEnd]}, Part{Text: remedy[start:end], IsCommand: true})
		done = match[1]
	}
	return append(parts, Part{Text: remedy[done:]})
}

// Lines returns a remedy with several commands as lines, in which each command stands alone. The line breaks
// replace the commas and semicolons after the commands. It returns nil for any other remedy.
func Lines(remedy string) []Part {
	var lines []Part
	commands := 0
	for _, part := range Split(remedy) {
		if part.IsCommand {
			commands++
		} else {
			part.Text = strings.TrimSpace(strings.TrimLeft(part.Text, ",;"))
		}
		if part.Text != "" {
			lines = append(lines, part)
		}
	}
	if commands < 2 {
		return nil
	}
	return lines
}
