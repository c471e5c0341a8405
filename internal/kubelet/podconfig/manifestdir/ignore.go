package manifestdir

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// IgnoreFile lists the paths in and below its directory that are not read, as .gitignore does.
const IgnoreFile = ".holdfastignore"

// maxIgnoreSize bounds an ignore file, because each of its lines is matched against each path.
const maxIgnoreSize = 64 << 10

// A pattern is one line of an ignore file.
type pattern struct {
	dir      string // of the ignore file
	elements []string
	negated  bool
	dirsOnly bool
}

// An ignoreError is an invalid ignore file. Its directory then counts as unreadable, because reading it
// would apply the files that were meant to be ignored.
type ignoreError struct{ error }

// readIgnoreFile adds the patterns of a directory's ignore file, if it has one, to the walk.
func (w *walk) readIgnoreFile(dir string) error {
	data, err := w.fsys.ReadRegular(filepath.Join(w.dir, dir, IgnoreFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return ignoreError{err}
	}
	patterns, err := parseIgnoreFile(dir, data)
	if err != nil {
		return ignoreError{err}
	}
	w.patterns = append(w.patterns, patterns...)
	return nil
}

func parseIgnoreFile(dir string, data []byte) ([]pattern, error) {
	if len(data) > maxIgnoreSize {
		return nil, fmt.Errorf("it is larger than %d KiB", maxIgnoreSize>>10)
	}
	text, err := textfile.Decode(data)
	if err != nil {
		return nil, err
	}
	var patterns []pattern
	for i, line := range strings.Split(string(text), "\n") {
		glob := strings.TrimSpace(line)
		if glob == "" || strings.HasPrefix(glob, "#") {
			continue
		}
		p := pattern{dir: dir}
		glob, p.negated = strings.CutPrefix(glob, "!")
		glob, p.dirsOnly = strings.CutSuffix(glob, "/")
		if !strings.Contains(glob, "/") {
			glob = "**/" + glob
		}
		if strings.HasSuffix(glob, "/**") {
			glob += "/*" // the content, and not the directory itself
		}
		glob = strings.ReplaceAll(glob, "[!", "[^")
		p.elements = strings.Split(path.Clean("/" + glob)[1:], "/")
		for _, element := range p.elements {
			if _, err := path.Match(element, ""); err != nil {
				return nil, fmt.Errorf("line %d: %w %q", i+1, err, line)
			}
		}
		patterns = append(patterns, p)
	}
	return patterns, nil
}

// excludes reports whether the last pattern that matches a path is not negated.
func excludes(patterns []pattern, name string, isDir bool) bool {
	for _, p := range slices.Backward(patterns) {
		rest, err := filepath.Rel(p.dir, name)
		if err == nil && (isDir || !p.dirsOnly) && p.matches(strings.Split(rest, "/")) {
			return !p.negated
		}
	}
	return false
}

func (p pattern) matches(names []string) bool {
	// matched[i] is set if the elements so far match names[:i].
	matched := make([]bool, len(names)+1)
	matched[0] = true
	for _, element := range p.elements {
		next := make([]bool, len(matched))
		next[0] = matched[0] && element == "**"
		for i, name := range names {
			if element == "**" {
				next[i+1] = next[i] || matched[i+1]
			} else if matched[i] {
				next[i+1], _ = path.Match(element, name) // the pattern has been validated
			}
		}
		matched = next
	}
	return matched[len(names)]
}
