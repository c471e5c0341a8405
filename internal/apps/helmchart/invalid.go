package helmchart

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"unicode"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// maxPeek is how much of a file that cannot be parsed is searched for a HelmChartConfig.
const maxPeek = 4 << 20

// invalidConfigOf returns the name of an invalid file that may contain the HelmChartConfig of a chart, or "".
func (r *round) invalidConfigOf(ch *chart) string {
	for _, p := range r.desired.invalid {
		if isProblemOfConfig(p, ch, r.peek) {
			return p.File
		}
	}
	return ""
}

// isProblemOfConfig reports whether a problem may be that of a chart's HelmChartConfig. If the problem
// names no object, the text of its file decides.
func isProblemOfConfig(p manifest.Problem, ch *chart, read func(file string) []byte) bool {
	name := ch.doc.Key.Name
	if p.Object.Kind == "" || p.Object.Name == "" {
		text := read(p.File)
		return bytes.Contains(text, []byte(configKind)) && hasWord(text, name)
	}
	// The kind itself may be what is misspelled.
	kind := strings.ToLower(p.Object.Kind)
	isConfig := strings.HasPrefix(kind, "helmchart") && p.Object.Kind != chartKind
	isInNamespace := p.Object.Namespace == "" || p.Object.Namespace == ch.namespace()
	return isConfig && p.Object.Name == name && isInNamespace
}

// hasWord reports whether a text has a name, other than as a part of a longer name.
func hasWord(text []byte, name string) bool {
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '-' && r != '.' }
	for word := range bytes.FieldsFuncSeq(text, isSeparator) {
		if string(word) == name {
			return true
		}
	}
	return false
}

// peek returns the beginning of a regular file in the manifest directory, or nil.
func (r *round) peek(file string) []byte {
	path := filepath.Join(r.cfg.ManifestDir, file)
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	text, _ := io.ReadAll(io.LimitReader(f, maxPeek)) // the directory's reader reports errors
	return text
}
