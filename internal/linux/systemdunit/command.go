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

	"github.com/holdfast-dev/holdfast/internal/lib/envfile"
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
	for _, assignment := range envfile.SplitWords(property("Environment")) {
		name, value, _ := strings.Cut(assignment, "=")
		c.Env[name] = value
	}
	for _, file := range properties["EnvironmentFiles"] {
		path, _, _ := strings.Cut(file, " (ignore_errors=")
		content, err := readFile(path)
		// A missing file is ignored. A pattern is not expanded here, so it only appears to be missing.
		isAbsent := errors.Is(err, fs.ErrNotExist) && !strings.ContainsAny(path, "*?[")
		if err != nil && !isAbsent {
			return Command{}, fmt.Errorf("environment file %s: %w", path, err)
		}
		variables, err := envfile.ParseSystemd(path, content)
		if err != nil {
			return Command{}, err
		}
		for _, v := range variables {
			c.Env[v.Name] = v.Value
		}
	}

	// A word that is just $NAME expands to any number of arguments, whereas ${NAME} expands within its word.
	for word := range strings.FieldsSeq(argv[0][1]) {
		if name, ok := strings.CutPrefix(word, "$"); ok && !strings.ContainsAny(name, "${") {
			c.Args = append(c.Args, envfile.SplitWords(c.Env[name])...)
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
