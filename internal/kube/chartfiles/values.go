package chartfiles

import (
	"bytes"
	"fmt"
	"regexp"
)

// maxValues limits the entries of a values file. Each YAML parser on the way, Helm's too, builds a tree that takes
// nearly 1 KiB for each entry, while a long string costs only its length. The largest public charts have a few
// thousand entries.
const maxValues = 100_000

// ErrTooManyValues is returned by [CheckValueCount].
var ErrTooManyValues = fmt.Errorf("it has more than %d entries", maxValues)

// TooManyValuesHint is the remedy for values that exceed a limit.
const TooManyValuesHint = "move bulk data out of the values, for example into a volume or an image"

// blockHeader matches the end of a line after which a block scalar begins, as in "script: |".
var blockHeader = regexp.MustCompile(`(^|\s)[|>][-+\d]{0,2}(\s+#.*)?$`)

// CheckValueCount returns an error if a values file has too many entries to be parsed.
func CheckValueCount(text []byte) error {
	if countValues(text) > maxValues {
		return ErrTooManyValues
	}
	return nil
}

// countValues estimates the entries of a YAML text without parsing it. Each line counts, unless it is a comment or part
// of a block scalar, and so does each comma outside quotes.
func countValues(text []byte) (count int) {
	const noBlock = -1
	blockIndent := noBlock // the lines of the current block scalar are indented further than this
	for line := range bytes.Lines(text) {
		content := bytes.TrimSpace(line)
		indent := len(line) - len(bytes.TrimLeft(line, " "))
		if len(content) == 0 || content[0] == '#' || blockIndent != noBlock && indent > blockIndent {
			continue
		}
		count += 1 + unquotedCommas(content)

		blockIndent = noBlock
		if bytes.ContainsAny(content, "|>") && blockHeader.Match(content) {
			blockIndent = indent
			if key := bytes.TrimLeft(line, " -"); bytes.Contains(key, []byte(":")) {
				blockIndent = len(line) - len(key) // in "- script: |", the next key is indented further than the dash
			}
		}
	}
	return count
}

func unquotedCommas(line []byte) (count int) {
	var quote byte
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case quote == '"' && c == '\\':
			i++
		case quote != 0 && c == quote:
			quote = 0
		case quote != 0:
		case c == '"', c == '\'':
			quote = c
		case c == ',':
			count++
		}
	}
	return count
}
