package criconfig

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// MaxEnvFile is the maximum size of an env file, in bytes.
const MaxEnvFile = 1 << 20

// fileKey returns a variable's value from an env file in a volume; ok is false if the reference is
// optional and the key or the file is missing.
func fileKey(ref *v1.FileKeySelector, read func(volume, path string) ([]byte, error)) (value string, ok bool, err error) {
	optional := isTrue(ref.Optional)
	content, err := read(ref.VolumeName, ref.Path)
	switch {
	case err != nil && optional && errors.Is(err, fs.ErrNotExist):
		return "", false, nil
	case err != nil:
		return "", false, err
	}
	value, ok, err = envFileValue(string(content), ref.Key)
	if err != nil {
		return "", false, fmt.Errorf("couldn't parse env file %q of volume %q: %w", ref.Path, ref.VolumeName, err)
	}
	if !ok && !optional {
		return "", false, fmt.Errorf("environment variable key %q not found in file %q", ref.Key, ref.Path)
	}
	return value, ok, nil
}

// envFileValue returns the value of the first variable named key, and whether there is one.
//
// The format is upstream's, a subset of shell syntax: NAME='value'. The value is literal, may span
// lines, and may be followed by whitespace and a comment. Without a value before that whitespace, it is empty.
// Lines after the variable are not parsed.
func envFileValue(content, key string) (string, bool, error) {
	lines := strings.Split(content, "\n")
	for i := 0; i < len(lines); i++ {
		line := strings.TrimLeft(trimCR(lines[i]), " \t")
		if line == "" || line[0] == '#' {
			continue
		}
		name, rest, ok := strings.Cut(line, "=")
		switch {
		case !ok:
			return "", false, fmt.Errorf("line %d: missing '='", i+1)
		case name == "" || strings.TrimRight(name, " \t") == "":
			return "", false, fmt.Errorf("line %d: missing name before the '='", i+1)
		case strings.TrimRight(name, " \t") != name:
			return "", false, fmt.Errorf("line %d: whitespace before the '='", i+1)
		case rest != "" && endsLine(rest):
			if name == key {
				return "", true, nil
			}
			continue
		case strings.TrimLeft(rest, " \t") != rest:
			return "", false, fmt.Errorf("line %d: whitespace after the '='", i+1)
		case !strings.HasPrefix(rest, "'"):
			return "", false, fmt.Errorf("line %d: the value is not in single quotes", i+1)
		}
		value, next, err := parseQuoted(lines, i, rest[1:])
		if err != nil {
			return "", false, err
		}
		if name == key {
			return value, true, nil
		}
		i = next
	}
	return "", false, nil
}

// parseQuoted parses a quoted value that starts with first, the rest of line i after the opening quote.
// It returns the value and the line of the closing quote.
func parseQuoted(lines []string, i int, first string) (value string, last int, err error) {
	var out strings.Builder
	rest := first
	for at := i; ; at++ {
		text, after, ok := strings.Cut(rest, "'")
		out.WriteString(text)
		if ok {
			if !endsLine(after) {
				return "", 0, fmt.Errorf("line %d: unexpected text after the closing quote", at+1)
			}
			return out.String(), at, nil
		}
		if at+1 == len(lines) {
			return "", 0, fmt.Errorf("line %d: the quote is not closed", i+1)
		}
		out.WriteByte('\n')
		rest = trimCR(lines[at+1])
	}
}

// endsLine reports whether the text after a value is only whitespace and a comment. As in a shell, a '#'
// begins a comment only after whitespace.
func endsLine(text string) bool {
	rest := strings.TrimLeft(text, " \t")
	return rest == "" || rest != text && rest[0] == '#'
}

// trimCR removes a trailing carriage return from line.
func trimCR(line string) string { return strings.TrimSuffix(line, "\r") }
