package statusapi

import (
	"math"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// maxExcerpt bounds an excerpt, in bytes: a JSON manifest may be a single line.
const maxExcerpt = 200

// These patterns find text that may be secret. A document with a problem may not parse, so its text is
// checked instead of its fields.
var (
	// secretMark matches what a Secret has even if its kind is misspelled.
	secretMark = regexp.MustCompile(`(?im)kind["']?\s*:\s*["']?secret|stringData|secretGenerator|(^|[\s{,"'])data["']?\s*:`)
	// publicKind matches a document that is known not to be a Secret despite its data field.
	publicKind = regexp.MustCompile(`(?m)^kind:\s*ConfigMap\s*$`)
	anyKind    = regexp.MustCompile(`(?m)^kind:`)
	// envValue matches a line with a literal environment variable, which is often a password.
	envValue = regexp.MustCompile(`(?i)\bvalue\b`)
	// processKey matches the key of a container's environment or command line.
	processKey = regexp.MustCompile(`(?i)\b(envs?|environment|args?|commands?|cmd)["']?\s*:`)
)

// ReadFile returns the text of a file in the manifest directory, or "" if it cannot be read.
func ReadFile(dir, file string) string {
	if !filepath.IsAbs(file) {
		file = filepath.Join(dir, file)
	}
	if !fspath.Within(file, dir) {
		return ""
	}
	data, _, err := regularfile.ReadAll(file, manifest.MaxFileSize)
	if err == nil {
		data, err = textfile.Decode(data)
	}
	if err != nil {
		return ""
	}
	return string(data)
}

// excerpt returns a line of a manifest, counted from 1. If the line may contain a secret, excerpt returns
// "" and sets withheld.
func excerpt(text string, line int) (_ string, withheld bool) {
	lines := strings.Split(text, "\n")
	if line > len(lines) {
		return "", false
	}

	// lines[first:last] is the YAML document around the line.
	first := line - 1
	last := line
	for first > 0 && !strings.HasPrefix(lines[first], "---") {
		first--
	}
	for last < len(lines) && !strings.HasPrefix(lines[last], "---") {
		last++
	}

	document := strings.Join(lines[first:last], "\n")
	kindLines := len(anyKind.FindAllString(document, 2))
	if kindLines != 1 {
		// A separator may be missing or misplaced, so the whole file is searched.
		document = text
	}
	isPublic := kindLines == 1 && publicKind.MatchString(document)
	mayBeSecret := !isPublic && secretMark.MatchString(document)
	mayBePassword := envValue.MatchString(lines[line-1]) || underProcessKey(lines[first:line])
	if mayBeSecret || mayBePassword {
		return "", true
	}

	shown := lines[line-1]
	if len(shown) > maxExcerpt {
		shown = strings.ToValidUTF8(shown[:maxExcerpt], "") + "…"
	}
	return shown, false
}

// underProcessKey reports whether the last of lines has a processKey, or is indented below one. The
// dash of a list item counts as indentation, since it may be in the column of the list's key.
func underProcessKey(lines []string) bool {
	depth := math.MaxInt
	for i, line := range slices.Backward(lines) {
		content := strings.TrimLeft(line, " \t-")
		blank := content == "" || content[0] == '#'
		indent := len(line) - len(content)
		isLast := i == len(lines)-1
		isAncestor := indent < depth && !blank
		if isLast || isAncestor {
			if processKey.MatchString(content) {
				return true
			}
			depth = indent
		}
	}
	return false
}
