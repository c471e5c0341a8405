package kubeletconfig

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// A Variable is an assignment in a systemd environment file, such as kubeadm-flags.env.
type Variable struct {
	Name, Value string
	Place       string // FILE:LINE
}

var (
	variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)
	assignment   = regexp.MustCompile(`(?m)^\W*(export +)?[A-Z][A-Z0-9_]* *=`)
)

// IsEnvironmentFile reports whether a file is an environment file rather than a configuration.
func IsEnvironmentFile(file string, data []byte) bool {
	return strings.HasSuffix(file, ".env") || assignment.Match(data) && !strings.Contains(string(data), Kind)
}

// ParseEnvironmentFile parses a file as EnvironmentFile= does (systemd.exec(5)). The error lists the
// lines that systemd would skip or misread, because the kubelet would start without their flags.
func ParseEnvironmentFile(file string, data []byte) ([]Variable, error) {
	if !utf8.Valid(data) || strings.ContainsRune(string(data), 0) {
		return nil, fmt.Errorf("%s: systemd reads only UTF-8: convert the file", file)
	}
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(data))
	var variables []Variable
	var errs []error
	for rest := text; ; {
		if rest = strings.TrimLeft(rest, " \t\n"); rest == "" {
			return variables, errors.Join(errs...)
		}
		place := fmt.Sprintf("%s:%d", file, 1+strings.Count(text[:len(text)-len(rest)], "\n"))
		line, next, _ := strings.Cut(rest, "\n")
		name, _, assigns := strings.Cut(line, "=")
		switch {
		case line[0] == '#' || line[0] == ';' || strings.HasPrefix(line, "\ufeff#"):
		case !assigns:
			errs = append(errs, fmt.Errorf("%s: systemd skips a line that is not of the form NAME=VALUE: remove it, or end the previous line with \\", place))
		default:
			value, after, closed := cutValue(rest[len(name)+1:])
			switch name, next = strings.TrimRight(name, " \t"), after; {
			case !variableName.MatchString(name):
				errs = append(errs, fmt.Errorf("%s: systemd skips the variable %+q: write only the name before =, without export or a byte order mark", place, name))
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
	for text = strings.TrimLeft(text, " \t"); text != "" && (text[0] == '"' || text[0] == '\''); text = strings.TrimLeft(text[1:], " \t") {
		quote := text[0]
		for text = text[1:]; text != "" && text[0] != quote; text = text[1:] {
			if quote == '"' && text[0] == '\\' && len(text) > 1 && strings.IndexByte("\"\\`$\n", text[1]) >= 0 {
				if text = text[1:]; text[0] == '\n' {
					continue
				}
			}
			b.WriteByte(text[0])
		}
		if text == "" {
			return b.String(), "", false
		}
	}
	for ; text != "" && text[0] != '\n'; text = text[1:] {
		if text[0] == '\\' && len(text) > 1 {
			if text = text[1:]; text[0] == '\n' {
				continue
			}
		}
		b.WriteByte(text[0])
	}
	return strings.TrimRight(b.String(), " \t"), text, true
}

// Args splits the value as $NAME in ExecStart= does: at spaces outside quotes, which are removed.
func (v Variable) Args() []string {
	var (
		args            []string
		word            strings.Builder
		quote           rune
		inWord, escaped bool
	)
	for _, c := range v.Value {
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
