package dashboard

import "regexp"

// A remedyPart is a piece of a problem's remedy.
type remedyPart struct {
	Text      string
	IsCommand bool
}

const programs = `(?:holdfast|kubectl|journalctl|systemctl|sudo|git|mount|sysctl|modprobe) `

// command matches a command in quotes, or an unquoted command that ends the remedy because it contains quotes.
var command = regexp.MustCompile(`"(` + programs + `[^"]*)"|(?:: )(` + programs + `.*)$`)

// splitRemedy separates the commands in a remedy from the text around them.
func splitRemedy(hint string) []remedyPart {
	var parts []remedyPart
	done := 0
	for _, match := range command.FindAllStringSubmatchIndex(hint, -1) {
		textEnd := match[0]
		start := match[2]
		end := match[3]
		if start < 0 {
			textEnd = match[4]
			start = match[4]
			end = match[5]
		}
		parts = append(parts, remedyPart{Text: hint[done:textEnd]}, remedyPart{Text: hint[start:end], IsCommand: true})
		done = match[1]
	}
	return append(parts, remedyPart{Text: hint[done:]})
}
