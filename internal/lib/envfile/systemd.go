package envfile

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// ParseSystemd parses a file as EnvironmentFile= does (systemd.exec(5)). The error lists the
// lines that systemd would skip or misread, because the service would start without their variables.
func ParseSystemd(file string, data []byte) ([]Variable, error) {
	if !utf8.Valid(data) || strings.ContainsRune(string(data), 0) {
		return nil, fmt.Errorf("%s: systemd reads only UTF-8: convert the file", file)
	}
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(data))
	var variables []Variable
	var errs []error
	for rest := text; ; {
		rest = strings.TrimLeft(rest, " \t\n")
		if rest == "" {
			return variables, errors.Join(errs...)
		}
		before := text[:len(text)-len(rest)]
		place := fmt.Sprintf("%s:%d", file, 1+strings.Count(before, "\n"))
		line, next, _ := strings.Cut(rest, "\n")
		name, _, assigns := strings.Cut(line, "=")
		switch {
		case line[0] == '#' || line[0] == ';' || strings.HasPrefix(line, "\ufeff#"):
			// The line is a comment.
		case !assigns:
			errs = append(errs, fmt.Errorf("%s: systemd skips a line that is not of the form NAME=VALUE: remove it, or end the previous line with \\", place))
		default:
			value, after, closed := cutValue(rest[len(name)+1:])
			name = strings.TrimRight(name, " \t")
			next = after // a value may span lines
			switch {
			case !variableName.MatchString(name):
				errs = append(errs, fmt.Errorf("%s: systemd skips the variable: write only the name before =, without export or a byte order mark", place))
			case !closed:
				errs = append(errs, fmt.Errorf("%s: %s: a quote is not closed", place, name))
			default:
				variables = append(variables, Variable{name, value, place})
			}
		}
		rest = next
	}
}

// cutValue returns the value at the start of text and the text after it. Quotes count only before
// the first unquoted character.
func cutValue(text string) (value, rest string, closed bool) {
	var b strings.Builder
	text = strings.TrimLeft(text, " \t")
	for strings.HasPrefix(text, `"`) || strings.HasPrefix(text, "'") {
		text, closed = copyQuoted(&b, text)
		if !closed {
			return b.String(), "", false
		}
		text = strings.TrimLeft(text, " \t")
	}

	for text != "" && text[0] != '\n' {
		if text[0] == '\\' && len(text) > 1 {
			copyEscaped(&b, text[1])
			text = text[2:]
			continue
		}
		b.WriteByte(text[0])
		text = text[1:]
	}
	return strings.TrimRight(b.String(), " \t"), text, true
}

// copyQuoted copies the content of the quoted string at the start of text to b, and returns the text
// after the closing quote. A backslash escapes only in double quotes, and only certain characters.
func copyQuoted(b *strings.Builder, text string) (rest string, closed bool) {
	const escapable = "\"\\`$\n"
	quote := text[0]
	text = text[1:]
	for text != "" {
		if text[0] == quote {
			return text[1:], true
		}
		backslash := quote == '"' && text[0] == '\\' && len(text) > 1
		if backslash && strings.IndexByte(escapable, text[1]) >= 0 {
			copyEscaped(b, text[1])
			text = text[2:]
			continue
		}
		b.WriteByte(text[0])
		text = text[1:]
	}
	return "", false
}

// copyEscaped copies the character after a backslash to b. An escaped newline only continues the line.
func copyEscaped(b *strings.Builder, c byte) {
	if c != '\n' {
		b.WriteByte(c)
	}
}

// Args splits the value as $NAME in ExecStart= does.
func (v Variable) Args() []string { return SplitWords(v.Value) }

// SplitWords splits text at white space outside quotes, and removes quotes and backslashes.
func SplitWords(text string) []string {
	var (
		args            []string
		word            strings.Builder
		quote           rune
		inWord, escaped bool
	)
	for _, c := range text {
		switch {
		case escaped:
			word.WriteRune(c)
			escaped = false
		case c == '\\':
			inWord = true
			escaped = true
		case quote != 0 && c == quote:
			quote = 0
		case quote == 0 && (c == '"' || c == '\''):
			inWord = true
			quote = c
		case quote != 0 || !strings.ContainsRune(" \t\n", c):
			word.WriteRune(c)
			inWord = true
		case inWord:
			args = append(args, word.String())
			inWord = false
			word.Reset()
		}
	}

	if inWord {
		args = append(args, word.String())
	}
	return args
}
