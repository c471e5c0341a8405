package manifest

import (
	"regexp"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation/field"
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

// pathOf returns the path of a member of the mapping at parent. It withholds a confidential key that has no
// value, because YAML reads the text after a brace or a comma in an unquoted password as such a key.
func (d *decoder) pathOf(parent string, m member) string {
	if d.isConfidential(parent) && m.value.isNull() {
		return child(parent, withheld)
	}
	return child(parent, m.name)
}

// withholdValue removes a confidential value from an error of upstream's validation.
func withholdValue(e *field.Error) {
	e.BadValue = field.OmitValueType{}
	// For these keys the detail is the JSON parser's error, which quotes a character.
	if e.Type == field.ErrorTypeInvalid && (e.Field == "data[.dockerconfigjson]" || e.Field == "data[.dockercfg]") {
		e.Detail = "not a JSON object; generate it with `kubectl create secret docker-registry`"
	}
}
