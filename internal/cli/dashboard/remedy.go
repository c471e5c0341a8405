package dashboard

import "regexp"

// A remedyPart is a piece of a problem's remedy.
type remedyPart struct {
	Text      string
	IsCommand bool
}

// commandStart matches the first word of a command, and the space after it.
const commandStart = `(?:holdfast|kubectl|journalctl|systemctl|sudo|git|mount|sysctl|modprobe) `

// commandPattern matches a command in quotes (group 1), or an unquoted command that ends the remedy
// (group 2). A remedy has the second form if the command itself contains quotes.
var commandPattern = regexp.MustCompile(`"(` + commandStart + `[^"]*)"|(?:: )(` + commandStart + `.*)$`)

// splitRemedy separates the commands in a remedy from the text around them.
func splitRemedy(hint string) []remedyPart {
	var parts []remedyPart
	done := 0
	for _, match := range commandPattern.FindAllStringSubmatchIndex(hint, -1) {
		textEnd := match[0]
		start := match[2]
		end := match[3]
		if start < 0 { // The command is unquoted.
			textEnd = match[4]
			start = match[4]
			end = match[5]
		}
		parts = append(parts, remedyPart{Text: hint[done:textEnd]}, remedyPart{Text: hint[start:end], IsCommand: true})
		done = match[1]
	}
	return append(parts, remedyPart{Text: hint[done:]})
}
