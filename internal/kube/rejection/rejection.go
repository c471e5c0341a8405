// Package rejection shortens the messages with which an API server rejects an object. They quote the
// rejected value, which may be a whole pod template with its environment.
package rejection

import (
	"encoding/json"
	"regexp"
	"strconv"
	"strings"
)

// beforeValue matches the label and the beginning of an object or a list in the message of a field's error. The
// error of a patch has the whole object in a string, as JSON or in Go's notation for maps.
var beforeValue = regexp.MustCompile(`(Invalid value|Unsupported value|Duplicate value|Not found): ([\[{]|"\{|"map\[)`)

// WithoutValues returns the first line of a message, without the objects and lists that it quotes. Single
// strings and numbers remain, because they show the mistake.
func WithoutValues(message string) string {
	rest, _, _ := strings.Cut(message, "\n") // some messages continue with a diff of the whole object
	var short strings.Builder
	for {
		match := beforeValue.FindStringSubmatchIndex(rest)
		if match == nil {
			return short.String() + rest
		}
		labelEnd := match[3]   // the end of "Invalid value" or the like
		valueStart := match[4] // the opening bracket or quote
		short.WriteString(rest[:labelEnd])
		value := rest[valueStart:]
		if quoted, err := strconv.QuotedPrefix(value); err == nil {
			rest = value[len(quoted):]
			continue
		}
		decoder := json.NewDecoder(strings.NewReader(value))
		if decoder.Decode(new(json.RawMessage)) != nil {
			return short.String() + lastCause(value)
		}
		rest = value[decoder.InputOffset():]
	}
}

// lastCause returns the cause that follows a value which is not JSON, such as one that a client has
// quoted again. It returns "" if there is none.
func lastCause(value string) string {
	end := max(strings.LastIndex(value, "}: "), strings.LastIndex(value, "]: "))
	if end < 0 || strings.ContainsAny(value[end+1:], `{"`) {
		return ""
	}
	return value[end+1:]
}
