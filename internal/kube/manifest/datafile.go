package manifest

import (
	"bytes"
	"slices"
	"strings"
	"unicode"

	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// A data file is YAML or JSON for another program. A tree takes fifty times the size of its text, so a large
// file is parsed only if it may be a manifest.

// largeFile is the size, in bytes, above which a file counts as large.
const largeFile = 64 << 10

func isLargeDataFile(text []byte) bool {
	return len(text) > largeFile && (!mentionsType(text) || hasOnlyOtherKeys(text))
}

// hasOnlyOtherKeys reports whether the lines of a text show that its documents are mappings without the top-level keys
// apiVersion and kind. The values of a chart often have those keys further down.
func hasOnlyOtherKeys(text []byte) bool {
	inMapping := false
	for line := range bytes.Lines(text) {
		if isSeparator(line) {
			inMapping, line = false, line[len("---"):]
		}
		content := bytes.TrimSpace(line)
		switch {
		case len(content) == 0, content[0] == '#':
		case unicode.IsLetter(rune(line[0])):
			key, _, _ := bytes.Cut(content, []byte(":"))
			key = bytes.TrimSpace(key)
			if bytes.EqualFold(key, []byte("apiVersion")) || bytes.EqualFold(key, []byte("kind")) {
				return false
			}
			inMapping = true
		case !inMapping, line[0] != ' ' && line[0] != '-': // another style, which only the parser can read
			return false
		}
	}
	return true
}

// mentionsType reports whether a text has the words apiVersion and kind, in any case.
func mentionsType(text []byte) bool {
	text = bytes.ToLower(text)
	return bytes.Contains(text, []byte("apiversion")) && bytes.Contains(text, []byte("kind"))
}

// IsForeign reports whether a file is YAML or JSON for another program, such as a chart's values.
func IsForeign(file string, data []byte) bool {
	text, err := textfile.Decode(data)
	if err != nil || len(data) > MaxFileSize {
		return false
	}
	if isLargeDataFile(text) {
		return true
	}
	hasCollection := false
	for chunk := range split("", text) {
		// The problems of a tree, such as an unknown tag, are the other program's concern.
		root, problems := chunk.tree()
		switch {
		case root == nil:
			if len(problems) > 0 && mentionsType(chunk.data) {
				return false
			}
		case resemblesManifest(root):
			return false
		case root.shape != scalar:
			hasCollection = true
		}
	}
	// Other programs have dialects of JSON, such as one with comments.
	return hasCollection || isJSONFile(file) && !mentionsType(text)
}

// resemblesManifest reports whether a document was probably meant for the node. One well-known key among
// others does not show that: Chart.yaml has an apiVersion, and values may have a kind.
func resemblesManifest(v *value) bool {
	known := 0
	for _, m := range v.fields {
		switch strings.ToLower(m.name) {
		case "apiversion", "kind", "metadata", "spec", "data", "items":
			known++
		case "services":
			if slices.ContainsFunc(m.value.fields, func(service member) bool { return service.value.get("image") != nil }) {
				return true // the parser explains how to convert a Compose file
			}
		}
	}
	return known > 1 || known == 1 && len(v.fields) == 1 || slices.ContainsFunc(v.items, resemblesManifest)
}
