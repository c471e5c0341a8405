package manifest

import (
	"regexp"
	"strings"
)

// Problems end up in logs and events, which more users can read than Secrets.

// withheld stands for text that a problem does not quote.
const withheld = "…"

var (
	// envPath matches a container's environment, one of its items, or an item's value.
	envPath = regexp.MustCompile(`\.env(\[\d+\](\.value)?)?$`)
	// wellFormedKey matches the name of a field, a label or a key of a Secret.
	wellFormedKey = regexp.MustCompile(`^[\w./-]*$`)
)

// isConfidential reports whether the value at path may be a secret.
func (d *decoder) isConfidential(path string) bool {
	return d.confidential || d.key.Kind == "Secret" || envPath.MatchString(path)
}

// withoutMalformedKey cuts a field path at its first malformed key. A missing space or a wrong separator
// makes a value part of its key, as in {password:hunter2}.
func withoutMalformedKey(path string) string {
	for _, step := range pathSteps(path) {
		if !wellFormedKey.MatchString(step) {
			parent, _, _ := strings.Cut(path, step)
			return child(strings.TrimRight(parent, ".["), withheld)
		}
	}
	return path
}
