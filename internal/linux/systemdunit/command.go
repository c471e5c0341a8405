package systemdunit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
)

// A Command is what a service runs at its next start.
type Command struct {
	// Args include the binary, and have variables expanded. systemctl shows no quotes, so an argument
	// that the unit file spells with a space appears as two.
	Args []string
	// Env has the variables that the unit and its environment files set.
	Env map[string]string
	// Dir is the working directory.
	Dir string
}

// Command returns the unit's ExecStart command. It fails on syntax that it does not know.
func (u Unit) Command(ctx context.Context) (Command, error) {
	out, err := u.systemctl(ctx, "show", "--property=ExecStart,Environment,EnvironmentFiles,WorkingDirectory")
	if err != nil {
		return Command{}, err
	}
	c, err := parseCommand(out, os.ReadFile)
	if err != nil {
		return Command{}, fmt.Errorf("read the command of %s: %w", u, err)
	}
	return c, nil
}

var (
	execStart = regexp.MustCompile(` ; argv\[\]=(.*?) ; ignore_errors=`)
	variable  = regexp.MustCompile(`\$\$|\$\{\w+\}`)
)

// parseCommand interprets the output of "systemctl show"; see systemd.exec(5).
func parseCommand(shown string, readFile func(string) ([]byte, error)) (Command, error) {
	properties := map[string][]string{}
	for line := range strings.Lines(shown) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		properties[name] = append(properties[name], value)
	}
	property := func(name string) string { return strings.Join(properties[name], " ") }
	argv := execStart.FindAllStringSubmatch(property("ExecStart"), -1)
	if len(argv) != 1 {
		return Command{}, fmt.Errorf("it has %d ExecStart commands", len(argv))
	}

	c := Command{Env: map[string]string{}, Dir: cmp.Or(strings.TrimPrefix(property("WorkingDirectory"), "!"), "/")}
	for _, assignment := range splitWords(property("Environment")) {
		name, value, _ := strings.Cut(assignment, "=")
		c.Env[name] = value
	}
	for _, file := range properties["EnvironmentFiles"] {
		path, _, _ := strings.Cut(file, " (ignore_errors=")
		content, err := readFile(path)
		if err == nil {
			err = parseEnvironment(string(content), c.Env)
		}
		// A missing file is ignored. A pattern is not expanded here, so it only appears to be missing.
		isAbsent := errors.Is(err, fs.ErrNotExist) && !strings.ContainsAny(path, "*?[")
		if err != nil && !isAbsent {
			return Command{}, fmt.Errorf("environment file %s: %w", path, err)
		}
	}

	// A word that is just $NAME expands to any number of arguments, whereas ${NAME} expands within its word.
	for word := range strings.FieldsSeq(argv[0][1]) {
		if name, ok := strings.CutPrefix(word, "$"); ok && !strings.ContainsAny(name, "${") {
			c.Args = append(c.Args, splitWords(c.Env[name])...)
			continue
		}
		c.Args = append(c.Args, variable.ReplaceAllStringFunc(word, func(reference string) string {
			if reference == "$$" {
				return "$"
			}
			return c.Env[strings.Trim(reference, "${}")]
		}))
	}
	return c, nil
}

// environmentLine matches a blank line, a comment or an assignment. The groups are the name, and the
// value in single quotes, in double quotes or without. A backslash continues a line.
var environmentLine = regexp.MustCompile(`(?s)^[ \t]*(?:[#;][^\n]*|(\w+)[ \t]*=[ \t]*` +
	`(?:'([^']*)'|"((?:[^"\\]|\\.)*)"|((?:[^\s\\'"]|\\.)(?:[^\n\\]|\\.)*?))?)?[ \t\r]*(?:\n|$)`)

var (
	escape         = regexp.MustCompile(`\\\n|\\(.)`)
	escapeInQuotes = regexp.MustCompile("\\\\\n|\\\\([\"\\\\`$])")
)

// parseEnvironment adds the variables of an environment file to env.
func parseEnvironment(content string, env map[string]string) error {
	for rest := content; rest != ""; {
		m := environmentLine.FindStringSubmatch(rest)
		if m == nil {
			return fmt.Errorf("line %d: want NAME=VALUE", 1+strings.Count(strings.TrimSuffix(content, rest), "\n"))
		}
		if name := m[1]; name != "" {
			// At most one of the three forms is not empty.
			singleQuoted := m[2]
			doubleQuoted := escapeInQuotes.ReplaceAllString(m[3], "$1")
			unquoted := escape.ReplaceAllString(m[4], "$1")
			env[name] = singleQuoted + doubleQuoted + unquoted
		}
		rest = rest[len(m[0]):]
	}
	return nil
}

// splitWords splits text at white space outside quotes, and removes quotes and backslashes.
func splitWords(text string) (words []string) {
	var word strings.Builder
	var quote rune
	inWord := false
	escaped := false
	for _, r := range text {
		switch {
		case escaped:
			word.WriteRune(r)
			escaped = false
		case r == '\\':
			inWord = true
			escaped = true
		case quote != 0 && r == quote:
			quote = 0
		case quote == 0 && (r == '"' || r == '\''):
			inWord = true
			quote = r
		case quote != 0 || !strings.ContainsRune(" \t\r\n", r):
			word.WriteRune(r)
			inWord = true
		case inWord:
			words = append(words, word.String())
			inWord = false
			word.Reset()
		}
	}

	if inWord {
		words = append(words, word.String())
	}
	return words
}
