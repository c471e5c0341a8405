package shellword

import (
	"fmt"
	"io"
	"regexp"
	"strings"
)

// A Remedy is one line that tells the owner how to fix a problem. Double quotes mark its commands, which the terminal
// and the dashboard show ready to paste. Only Holdfast's source may therefore put a double quote into it.
//
// A remedy is a constant, a result of [Remedyf], or a concatenation of remedies. Do not convert a string to one.
type Remedy string

// Remedyf formats a remedy as [fmt.Sprintf] does. It prints a [Line] or a [Remedy] as it is. Any other argument is free
// text, such as a path from a pod or another program's error, and has its double quotes replaced with single quotes.
// That includes the quotes that %q adds, except around a single name, field path or setting.
//
// The format may have double quotes around a number or a setting's value, as in "replicas: %d". Around any other
// value they would make a command of it, so they become single quotes too.
func Remedyf(format constant, args ...any) Remedy {
	safe := make([]any, len(args))
	for i, arg := range args {
		safe[i] = argument{arg}
	}
	return Remedy(fmt.Sprintf(quotation.ReplaceAllStringFunc(string(format), unmarkValues), safe...))
}

// JoinRemedies is [strings.Join] for remedies.
func JoinRemedies(remedies []Remedy, separator Remedy) Remedy {
	var joined Remedy
	for i, remedy := range remedies {
		if i > 0 {
			joined += separator
		}
		joined += remedy
	}
	return joined
}

var (
	// quotation matches a part of a format in double quotes. The closing quote may be in the next remedy.
	quotation = regexp.MustCompile(`"[^"]*"?`)
	// harmless matches a quotation of which no value can make a command: a setting, or text with numbers only.
	harmless = regexp.MustCompile(`^"(?:[\w./-]+:|(?:[^%]|%[d%])*$)`)
	// quotedName matches a name, a field path or a setting in double quotes. None has the arguments of a command.
	quotedName = regexp.MustCompile(`^"[\w./[\]-]+(?:: [\w./-]+)?"$`)
)

func unmarkValues(quoted string) string {
	if harmless.MatchString(quoted) {
		return quoted
	}
	return prose(quoted)
}

// An argument is a value for [Remedyf], which may come from a less privileged user.
type argument struct{ value any }

// Format implements [fmt.Formatter].
func (a argument) Format(f fmt.State, verb rune) {
	text := fmt.Sprintf(fmt.FormatString(f, verb), a.value)
	_, isLine := a.value.(Line)
	_, isRemedy := a.value.(Remedy)
	switch {
	case isLine:
	case isRemedy && verb != 'q':
	case verb == 'q' && quotedName.MatchString(text):
	default:
		text = prose(text)
	}
	_, _ = io.WriteString(f, text) // fmt reports a failed write to its own caller.
}

// prose replaces the double quotes in a text, which then marks no command.
func prose(text string) string { return strings.ReplaceAll(text, `"`, "'") }
