package criconfig

import (
	"fmt"
	"strings"
)

const (
	// maxExecBytes limits a container's environment, and separately a command line. References and envFrom let
	// a small pod describe gigabytes. No process can start with this much, because execve accepts at most 6 MiB.
	maxExecBytes = 8 << 20
	// execOverhead is what execve counts for a string in addition to its text: a pointer and a null byte.
	execOverhead = 9
	// maxSubPathBytes limits an expanded subPathExpr. It is Linux's PATH_MAX.
	maxSubPathBytes = 4096
)

// ExpandCommand expands the references to vars in a command line. field names the command line in the error, which
// reports that the result is too large for any process.
func ExpandCommand(field string, words []string, vars map[string]string) ([]string, error) {
	lookup := func(name string) (string, bool) {
		value, ok := vars[name]
		return value, ok
	}
	var out []string
	left := maxExecBytes
	for _, word := range words {
		left -= execOverhead
		expanded, ok := expand(word, lookup, left)
		if !ok {
			return nil, fmt.Errorf("%s: the expanded command line exceeds the limit of %d MiB", field, maxExecBytes>>20)
		}
		left -= len(expanded)
		out = append(out, expanded)
	}
	return out, nil
}

// expand replaces each $(NAME) in s with the value that lookup returns for NAME, as the API
// specifies for command, args and env: a reference to an unknown name is left unchanged, $$ becomes
// $, and any other $ is literal. It stops and returns false as soon as the result exceeds limit bytes.
func expand(s string, lookup func(name string) (string, bool), limit int) (string, bool) {
	if !strings.Contains(s, "$") {
		return s, len(s) <= limit
	}
	// Without this, each unclosed reference would cause a search to the end of s.
	unclosedTail := len(s) - 1 - strings.LastIndexByte(s, ')')

	var out strings.Builder
	for s != "" {
		var piece string
		switch i := strings.IndexByte(s, '$'); {
		case i < 0:
			piece, s = s, ""
		case i > 0:
			piece, s = s[:i], s[i:]
		case strings.HasPrefix(s, "$$"):
			piece, s = "$", s[2:]
		case strings.HasPrefix(s, "$(") && len(s) > unclosedTail:
			end := strings.IndexByte(s, ')')
			value, ok := lookup(s[2:end])
			if !ok {
				value = s[:end+1]
			}
			piece, s = value, s[end+1:]
		default:
			piece, s = "$", s[1:]
		}
		if out.Len()+len(piece) > limit {
			return "", false
		}
		out.WriteString(piece)
	}
	return out.String(), true
}
