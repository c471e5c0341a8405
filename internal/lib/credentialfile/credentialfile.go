// Package credentialfile reads tokens, passwords, keys and certificates as people save and paste them.
//
// It removes only what cannot be part of a credential, such as a byte order mark. What could be part of a
// password is retained, and [Suspicion] describes it. No error or description quotes the content of a file.
package credentialfile

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// Read returns the content of a file as parse converts it. Errors name the file.
func Read[T any](path string, parse func([]byte) (T, error)) (value T, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return value, err
	}
	if err = textfile.CheckGitCrypt(data); err != nil {
		return value, fmt.Errorf("%s: %w", path, err)
	}
	if value, err = parse(data); err != nil {
		return value, fmt.Errorf("%s %w", path, err)
	}
	return value, nil
}

// The errors of the parsers continue a sentence that begins with the name of the file.
var errEmpty = errors.New("is empty")

// Clean returns a file of keys or certificates as UTF-8, without white space around its lines. Line numbers
// are preserved.
func Clean(data []byte) []byte {
	text := []byte{}
	for line := range bytes.Lines(textfile.DecodeVerbatim(data)) {
		text = append(text, bytes.TrimSpace(line)...)
		text = append(text, '\n')
	}
	return text
}

// Password returns the password in a file, with any spaces around it. Blank lines and comment lines around
// a single line are ignored. Otherwise a password may begin with "#" or have several lines, as a JSON key does.
func Password(data []byte) (string, error) {
	text := string(textfile.DecodeVerbatim(data))
	lines := slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool {
		line = strings.TrimSpace(line)
		return line == "" || line[0] == '#'
	})
	switch {
	case len(lines) == 1:
		return lines[0], nil
	case strings.TrimSpace(text) == "":
		return "", errEmpty
	default:
		return strings.TrimRight(text, "\n"), nil
	}
}

// Token is like [Password] for a single line, without the spaces around it.
func Token(data []byte) (string, error) {
	password, err := Password(data)
	token := strings.TrimSpace(password)
	if strings.Contains(token, "\n") {
		return "", errors.New("has several lines; it must contain only the token")
	}
	return token, err
}

var (
	quoted     = regexp.MustCompile(`^["'“‘„].*["'”’“]$`)
	comment    = regexp.MustCompile(`(^#\s|\s#)`)
	assignment = regexp.MustCompile(`^(export )?[A-Z_]*(TOKEN|PASSWORD)=|^Bearer `)
	invisible  = regexp.MustCompile(`^[\s\pZ]|[\s\pZ]$|[\r\p{Cf}]`)
)

// Suspicion describes the part of a credential that its author probably did not intend, or returns "".
func Suspicion(credential string) string {
	if assignment.MatchString(credential) {
		return "the name before the value counts as part of the credential"
	}
	return suspicion(credential, "credential")
}

// ValueSuspicion is [Suspicion] for the value of a NAME=VALUE line, which may well begin with another name.
func ValueSuspicion(value string) string { return suspicion(value, "value") }

func suspicion(text, noun string) string {
	switch {
	case quoted.MatchString(text):
		return "the quotes count as part of the " + noun
	case comment.MatchString(text):
		return "the comment counts as part of the " + noun
	case invisible.MatchString(text):
		return "a space or an invisible character counts as part of the " + noun
	default:
		return ""
	}
}
