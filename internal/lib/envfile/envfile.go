// Package envfile parses files of NAME=VALUE lines: the files that Holdfast reads itself, and the files that
// systemd reads for a unit. Errors quote no value.
//
// The dotenv libraries are not used, because they expand "$", interpret backslashes or cut a value at "#".
// That would change passwords.
package envfile

import (
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// A Variable is one assignment.
type Variable struct {
	Name, Value string
	Place       string // FILE:LINE
}

var (
	variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)
	assignment   = regexp.MustCompile(`^(?:export\s+)?([A-Za-z_]\w*)\s*=(.*)$`)
	// quotedValue matches a value in quotes, with or without a comment. One of its groups is the value. An
	// unpaired quote at the end of the line ends the value, not a comment.
	quotedValue = regexp.MustCompile(`^(?:"([^"]*"[^"]*)"|'([^']*'[^']*)'|"([^"]*)"\s+#.*|'([^']*)'\s+#.*|"(.*)"|'(.*)')$`)
)

// Read parses a file in any encoding. A line may begin with "export". A value may be in quotes, and only then
// may a comment follow it. Nothing is expanded or unescaped.
func Read(file string) ([]Variable, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	return Parse(file, data)
}

// Parse is [Read] for content that the caller has read.
func Parse(file string, data []byte) ([]Variable, error) {
	if err := textfile.CheckGitCrypt(data); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	var variables []Variable
	for i, line := range strings.Split(string(textfile.DecodeVerbatim(data)), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		place := fmt.Sprintf("%s:%d", file, i+1)
		parts := assignment.FindStringSubmatch(line)
		if parts == nil || strings.ContainsRune(line, 0) {
			return nil, fmt.Errorf("%s: want NAME=VALUE on one line", place)
		}
		value := quotedValue.ReplaceAllString(strings.TrimSpace(parts[2]), "$1$2$3$4$5$6")
		variables = append(variables, Variable{parts[1], value, place})
	}
	return variables, nil
}
