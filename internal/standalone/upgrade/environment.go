package upgrade

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
)

// EnvironmentFile contains the unit's flags, in the variable argsVariable.
const (
	EnvironmentFile = "/etc/default/holdfast"
	argsVariable    = "HOLDFAST_ARGS"
)

// unsafeInArgs are the characters that systemd would interpret in the value of argsVariable.
const unsafeInArgs = " \t\r\n\"'\\$`"

// An Environment is the content of EnvironmentFile.
type Environment string

// PrepareFlags returns the content of EnvironmentFile with the given flags added, and the settings that
// result. It fails if the node could not start with those settings, or could not read the files that they
// name for its manifest repository. It writes nothing.
func PrepareFlags(given *upflags.Flags) (Environment, nodeconfig.Config, error) {
	if err := given.MakePathsAbsolute(); err != nil {
		return "", nodeconfig.Config{}, err
	}
	present, err := os.ReadFile(EnvironmentFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", nodeconfig.Config{}, err
	}
	next, err := Environment(present).withFlags(given.Given())
	if err != nil {
		return "", nodeconfig.Config{}, err
	}
	cfg, err := next.settings()
	if err != nil {
		return "", nodeconfig.Config{}, err
	}
	return next, cfg, cfg.ManifestRepository.CheckFiles()
}

// settings returns the configuration of a start of the unit.
func (e Environment) settings() (nodeconfig.Config, error) {
	args, err := e.args()
	if err != nil {
		return nodeconfig.Config{}, err
	}
	flags, err := upflags.OfCommand(append([]string{"up"}, args...), "/", e.value("HOLDFAST_ROOT_DIR"))
	if err != nil {
		return nodeconfig.Config{}, fmt.Errorf("%s: %w", EnvironmentFile, err)
	}
	return flags.Resolve("", io.Discard)
}

// value returns the last assignment of a variable, without its quotes.
func (e Environment) value(variable string) string {
	var value string
	for line := range strings.Lines(string(e)) {
		if text, ok := strings.CutPrefix(strings.TrimSpace(line), variable+"="); ok {
			value = text
		}
	}
	for _, quote := range []string{`"`, `'`} {
		if len(value) >= 2 && strings.HasPrefix(value, quote) && strings.HasSuffix(value, quote) {
			return value[1 : len(value)-1]
		}
	}
	return value
}

// args returns the unit's flags. It fails if they are quoted in a way that withFlags could not retain.
func (e Environment) args() ([]string, error) {
	args := strings.Fields(e.value(argsVariable))
	if slices.ContainsFunc(args, func(arg string) bool { return strings.ContainsAny(arg, unsafeInArgs) }) {
		return nil, fmt.Errorf("%s in %s has quotes or escapes: add the flags there yourself, and install without them", argsVariable, EnvironmentFile)
	}
	return args, nil
}

// withFlags returns the content with more flags, each of the form --name=value. They replace the flags of
// the same names. The other flags and lines are retained.
func (e Environment) withFlags(flags []string) (Environment, error) {
	args, err := e.args()
	if err != nil {
		return "", err
	}
	for _, flag := range flags {
		name, value, _ := strings.Cut(flag, "=")
		if strings.ContainsAny(value, unsafeInArgs) {
			return "", fmt.Errorf("%s: a value with spaces, quotes or $ cannot be saved in %s: put it into a configuration file", name, EnvironmentFile)
		}
		args = append(withoutFlag(args, name), flag)
	}

	var text strings.Builder
	for line := range strings.Lines(string(e)) {
		if !strings.HasPrefix(strings.TrimSpace(line), argsVariable+"=") {
			text.WriteString(strings.TrimSuffix(line, "\n") + "\n")
		}
	}
	fmt.Fprintf(&text, "%s=\"%s\"\n", argsVariable, strings.Join(args, " "))
	return Environment(text.String()), nil
}

// withoutFlag removes a flag that has a value, in both of its forms.
func withoutFlag(args []string, name string) []string {
	var others []string
	for i := 0; i < len(args); i++ {
		switch {
		case args[i] == name:
			i++ // the next argument is its value
		case !strings.HasPrefix(args[i], name+"="):
			others = append(others, args[i])
		}
	}
	return others
}

// write replaces EnvironmentFile. Only root may read it, because a URL may contain credentials.
func (e Environment) write() error { return putFile(EnvironmentFile, []byte(e), 0o600) }
